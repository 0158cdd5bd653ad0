package connect

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"lockd/client"
)

// DirectoryVariable names a directory whose files stand for LOCKD_ADDR, LOCKD_CACERT and LOCKD_TOKEN_FILE.
const DirectoryVariable = "LOCKD_CLIENT_DIR"

// The files in a client's directory.
const (
	AddressesFileName = "addresses"
	CAFileName        = "ca.pem"
	TokenFileName     = "token"
)

// listValue is the value of a flag that may be repeated.
type listValue interface {
	pflag.Value
	pflag.SliceValue
}

// addrValue is the value of --addr. It records whether the flag names an address. An empty flag, as a script's unset
// variable makes it, must not lead past the client's directory to the default address.
type addrValue struct {
	listValue
	isNamed *bool
}

// Set implements pflag.Value.
func (v addrValue) Set(list string) error {
	*v.isNamed = *v.isNamed || namesAddr(list)
	return v.listValue.Set(list)
}

// namesAddr reports whether a list has an address, even a malformed one.
func namesAddr(list string) bool {
	addrs, err := client.ParseAddrs(list)
	return err != nil || len(addrs) > 0
}

// useClientDir takes the addresses from the client's directory, unless the user has named some. The directory's other
// files are already the defaults of their flags.
func (o *Options) useClientDir() error {
	if o.clientDir == "" || o.hasAddrFlag {
		return nil
	}
	inVariable, err := client.ParseAddrs(os.Getenv("LOCKD_ADDR"))
	if err != nil {
		return nil // parseAddrs reports it
	}
	addrs, err := client.AddrsFromEnvironment() // it also fails if an outer lockd run overrides the directory
	if err != nil && strings.ContainsAny(o.clientDir[:1], "~$") {
		return fmt.Errorf("%w; write the whole path, because cron and systemd expand neither ~ nor $HOME", err)
	}
	if err != nil || len(inVariable) > 0 {
		return err
	}
	o.AddrLists, o.addrsFile = addrs, filepath.Join(o.clientDir, AddressesFileName)
	return nil
}

// addrsForClient returns the arguments of client.New. There are none if the addresses are just those in the directory,
// because the client then reads the file again when no node responds.
func (o *Options) addrsForClient() []string {
	if o.addrErr != nil {
		return o.AddrLists // without arguments, a mistyped address would lead to the default one
	}
	addrs := o.AddrTexts()
	if o.addrsFile == "" {
		return addrs
	}
	if inFile, err := client.AddrsFromEnvironment(); err != nil || !slices.Equal(inFile, addrs) {
		return addrs // a flag has added https://, or the file has just changed
	}
	return nil
}
