package main

import (
	"bytes"
	"context"
	"encoding/json/v2"
	"fmt"
	"slices"

	"github.com/rs/zerolog"

	"lockd/httpapi"
	"lockd/internal/access"
	"lockd/internal/audit"
	"lockd/internal/pki"
	"lockd/internal/redact"
)

// checkAccessFile refuses a file at a node whose cluster may be open, where its rules would protect nothing, or which
// would receive its secrets without encryption.
func (c Config) checkAccessFile(report reportFunc) {
	if c.AccessFile != "" && !c.Secure {
		report("access-file", "needs the setting secure, because an open cluster lets everybody do everything; "+
			`if the cluster exists and is open, first run "lockd access enable"`)
	}
}

// accessFile is a node's --access-file, with the files that it names. It belongs to one goroutine.
type accessFile struct {
	path        string
	hasClientCA bool
	logger      zerolog.Logger
	auditLog    *audit.Log

	current *access.Declaration
	inputs  inputFiles // of the last attempt to load it
}

// loadAccessFile reads the access file, if the node has one.
func (r *nodeRun) loadAccessFile() (err error) {
	if r.config.AccessFile == "" {
		return nil
	}
	f := &accessFile{
		path: r.config.AccessFile, hasClientCA: r.config.TLS.ClientCA != "",
		logger: r.logger, auditLog: r.security.auditLog,
	}
	if f.current, err = f.load(); err != nil {
		return markWrongCertificate(fmt.Errorf("access-file: %s: %w", f.path, err))
	}
	f.report()
	r.accessFile = f
	return nil
}

// followAccessFile makes the node serve its access file, and each later version of it until ctx ends. It must precede
// the first request.
func (r *nodeRun) followAccessFile(ctx context.Context) {
	r.metrics.AddAccessFile(r.node.AccessFileState)
	f := r.accessFile
	if f == nil {
		return
	}
	r.node.DeclareAccess(f.current)
	r.background.Go(func() {
		pki.Poll(ctx, func(isRequested bool) { f.reload(isRequested, r.node.DeclareAccess) })
	})
}

func (f *accessFile) load() (*access.Declaration, error) {
	f.inputs = inputFiles{}
	d, err := parseAccessFile(f.path, f.inputs.read)
	if err != nil {
		return nil, err
	}
	d.Warnings = append(d.Warnings, httpapi.DeclarationWarnings(d, f.hasClientCA)...)
	return d, nil
}

// reload calls declare if any of the files has changed. After an error, the declaration keeps its entries, so that a
// typing mistake costs no holder its lock.
func (f *accessFile) reload(isRequested bool, declare func(*access.Declaration)) {
	if !isRequested && !f.inputs.haveChanged() {
		return
	}
	next, err := f.load()
	if err != nil {
		next = new(*f.current)
		next.Fault = redact.Secrets(err.Error())
	}
	isSame := next.Digest() == f.current.Digest() && slices.Equal(next.Warnings, f.current.Warnings)
	if isSame && next.Fault == "" && f.current.Fault == "" {
		return
	}
	f.current = next
	declare(next) // before the audit log, whose disk must not delay a revocation
	f.report()
}

// report writes the current declaration's lines in the log and in the audit log.
func (f *accessFile) report() {
	d := f.current
	entry := &audit.Entry{Action: "load_access_file", Target: f.path, Outcome: "done"}
	if d.Fault != "" {
		f.logger.Error().Str("file", f.path).Str("error", d.Fault).
			Msg("cannot use the access file; this node keeps its rules, but would not start again")
		entry.Outcome, entry.Reason = "refused", d.Fault
		f.auditLog.End(entry)
		return
	}
	for _, warning := range d.Warnings {
		f.logger.Warn().Str("file", f.path).Msg(redact.Secrets(warning))
	}
	result, err := json.Marshal(struct {
		Digest  uint64 `json:"digest"`
		Issuers int    `json:"issuers"`
		Grants  int    `json:"grants"`
		Tokens  int    `json:"tokens"`
	}{d.Digest(), len(d.Issuers), len(d.Grants), len(d.Tokens)})
	if err != nil {
		f.logger.Error().Err(err).Msg("the audit log's line for the access file lacks its result")
	}
	entry.Result = result
	f.auditLog.End(entry)
}

// inputFiles remembers what was read from each path. Contents are compared, and not times or inodes, because Kubernetes
// replaces a link to a directory above the file.
type inputFiles map[string]inputFile

type inputFile struct {
	content []byte
	err     error
}

func (files inputFiles) read(path string) ([]byte, error) {
	if _, isRead := files[path]; !isRead {
		content, err := readConfigFile(path)
		files[path] = inputFile{content, err}
	}
	return files[path].content, files[path].err
}

func (files inputFiles) haveChanged() bool {
	for path, before := range files {
		content, err := readConfigFile(path)
		if !bytes.Equal(content, before.content) || fmt.Sprint(err) != fmt.Sprint(before.err) {
			return true
		}
	}
	return false
}
