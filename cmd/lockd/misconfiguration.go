package main

import (
	"crypto/x509"
	"errors"
	"os"
	"slices"
	"strconv"
	"syscall"

	"github.com/spf13/cobra"

	"lockd/cmd/lockd/cli"
	"lockd/internal/misconfig"
	"lockd/internal/platform"
)

// configExitVariable has the exit status of lockd serve for a wrong configuration, for a supervisor that restarts the
// node after all other failures. The usual statuses cannot tell it: 1 is also a port that is still in use, and 2 is
// also what Go exits with after a panic.
const configExitVariable = "LOCKD_CONFIG_EXIT"

// applyConfigExit makes the command serve exit with the status in configExitVariable, if that is set.
func applyConfigExit(serve *cobra.Command) {
	text := os.Getenv(configExitVariable)
	if text == "" {
		return
	}
	status, err := strconv.ParseUint(text, 10, 8)
	if err != nil || status == 0 {
		serve.RunE = func(*cobra.Command, []string) error {
			return cli.Usagef("%s: %q is not an exit status from 1 to 255", configExitVariable, text)
		}
		return
	}
	serve.Annotations = map[string]string{cli.UsageStatus: text}
	run := serve.RunE
	serve.RunE = func(cmd *cobra.Command, args []string) error {
		err := run(cmd, args)
		if misconfig.Is(err) {
			return cli.StatusError{Status: int(status), Err: err}
		}
		return err
	}
}

// markWrongSetting marks an error from opening the file or the port that a setting names, unless it may pass.
func markWrongSetting(err error) error {
	if errno, ok := errors.AsType[syscall.Errno](err); ok && slices.Contains(platform.WrongSettingErrnos, errno) {
		return misconfig.Errorf("%w", err)
	}
	return err
}

// markWrongCertificate is markWrongSetting for files whose content may be wrong too. A certificate outside its period
// of validity does not count, because the clock may not be set yet, or the renewal may be under way.
func markWrongCertificate(err error) error {
	invalid, isInvalid := errors.AsType[x509.CertificateInvalidError](err)
	switch {
	case errors.As(err, new(syscall.Errno)):
		return markWrongSetting(err)
	case isInvalid && invalid.Reason == x509.Expired:
		return err
	}
	return misconfig.Errorf("%w", err)
}
