package main

import (
	"bytes"
	"cmp"
	"encoding/json/v2"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"go.yaml.in/yaml/v4"

	"lockd/api"
	"lockd/httpapi"
	"lockd/internal/access"
	"lockd/internal/redact"
	"lockd/sharding/systemgroup"
)

const (
	rulesExample   = "[lock:jobs]"
	maxSecretFiles = 2
)

// accessParser builds a declaration from an access file.
type accessParser struct {
	access.Declaration
	readFile   func(path string) ([]byte, error)
	tokenNames map[access.TokenID]string
}

// parseAccessFile returns the declaration in a file, or its first error. It reads all files through readFile.
func parseAccessFile(path string, readFile func(string) ([]byte, error)) (*access.Declaration, error) {
	raw, err := readFile(path)
	if err != nil {
		return nil, err
	}
	root, err := parseMapping(raw)
	if err != nil {
		return nil, err
	}
	// An empty or cut file must not take the rules from all holders.
	const allowNothing = `to give no name any rules, write "allow: {}"`
	if root == nil {
		return nil, errors.New("line 1: the file is empty; " + allowNothing)
	}
	top := &yamlEntry{line: root.Line, value: root}
	sections, err := top.fields("issuers", "allow", "tokens")
	switch {
	case err != nil:
		return nil, err
	case sections["allow"] == nil:
		return nil, top.errorf("the key allow is missing; " + allowNothing)
	case isNull(sections["allow"].value):
		return nil, sections["allow"].errorf("has no value; " + allowNothing)
	}
	p := &accessParser{readFile: readFile, tokenNames: make(map[access.TokenID]string)}
	p.Path = path
	// The issuers come first, because they decide to whom a grant belongs.
	err = cmp.Or(
		addEach(sections["issuers"], p.addIssuer),
		addEach(sections["allow"], p.addGrant),
		addEach(sections["tokens"], p.addToken))
	if err != nil {
		return nil, err
	}
	p.Sort()
	return &p.Declaration, nil
}

func addEach(section *yamlEntry, add func(*yamlEntry) error) error {
	entries, err := section.entries()
	if len(entries) > systemgroup.MaxDeclaredNames {
		return section.errorf("has more than %d names", systemgroup.MaxDeclaredNames)
	}
	for _, e := range entries {
		// Names are public: each lease stores that of its maker.
		if _, _, err := access.ParseDeclaredSecret(e.key); err == nil {
			return fmt.Errorf("line %d: a secret stands in place of a name: put it into a file, and name that in a "+
				"token's secret_files", e.line)
		}
		if err := add(e); err != nil {
			return err
		}
	}
	return err
}

func (p *accessParser) addIssuer(e *yamlEntry) error {
	fields, err := e.fields("url", "audience", "name_claim", "renew_by_secret", "jwks", "ca", "ca_file", "kubernetes")
	if err != nil {
		return err
	}
	req, inCluster := api.IssuerRequest{RenewBySecret: new(true)}, false
	err = cmp.Or(
		fields["url"].readText(&req.URL),
		fields["audience"].readText(&req.Audience),
		fields["name_claim"].readText(&req.NameClaim),
		fields["renew_by_secret"].readBool(req.RenewBySecret),
		fields["kubernetes"].readBool(&inCluster),
		readJWKS(fields["jwks"], &req),
		p.readCA(fields, &req))
	if err != nil {
		return err
	}
	issuer, err := httpapi.ParseDeclaredIssuer(e.key, &req, inCluster)
	if err == nil {
		err = systemgroup.CheckNewIssuer(p.Issuers, issuer)
	}
	if err != nil {
		fields["ca"] = cmp.Or(fields["ca"], fields["ca_file"])
		return e.locate(err, fields)
	}
	p.Issuers = append(p.Issuers, *issuer)
	return nil
}

// readJWKS accepts a key set as a mapping, which pasted JSON is too, or as a text with JSON.
func readJWKS(e *yamlEntry, req *api.IssuerRequest) (err error) {
	if e == nil {
		return nil
	}
	if e.value.Kind == yaml.ScalarNode {
		var text string
		err = e.readText(&text)
		req.JWKS = []byte(text)
		return err
	}
	var set any
	if err = e.value.Decode(&set); err == nil {
		req.JWKS, err = json.Marshal(set)
	}
	if err != nil {
		return e.errorf("is no JSON Web Key Set: %w", withoutYAMLHeading(err))
	}
	return nil
}

func (p *accessParser) readCA(fields map[string]*yamlEntry, req *api.IssuerRequest) error {
	e := fields["ca_file"]
	switch {
	case e == nil:
		return fields["ca"].readText(&req.CA)
	case fields["ca"] != nil:
		return e.errorf("cannot stand beside ca: leave one out")
	}
	var path string
	if err := e.readText(&path); err != nil {
		return err
	}
	text, err := p.readNamedFile(path)
	if err != nil {
		return e.errorf("%w", err)
	}
	if text == "" { // the node would trust the system's CAs instead
		return e.errorf("%s is empty", p.resolve(path))
	}
	req.CA = text
	return nil
}

// resolve follows no link, so that a path keeps its meaning when Kubernetes replaces the directory behind one.
func (p *accessParser) resolve(path string) string {
	if filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(filepath.Dir(p.Path), path)
}

// readNamedFile returns the text of a file, without a byte order mark and the white space around it.
func (p *accessParser) readNamedFile(path string) (string, error) {
	content, err := p.readFile(p.resolve(path))
	return string(bytes.TrimSpace(bytes.TrimPrefix(content, []byte("\ufeff")))), err
}

func (p *accessParser) addGrant(e *yamlEntry) error {
	var rules []string
	if err := e.readTexts(&rules, rulesExample); err != nil {
		return err
	}
	g, err := httpapi.ParseDeclaredGrant(p.Issuers, e.key, rules)
	if err != nil {
		return e.errorf("%w", err)
	}
	if len(g.Rules) > 0 {
		p.Grants = append(p.Grants, g)
	}
	return nil
}

func (p *accessParser) addToken(e *yamlEntry) error {
	fields, err := e.fields("rules", "secret_files")
	if err != nil {
		return err
	}
	var rules, paths []string
	files := fields["secret_files"]
	err = cmp.Or(fields["rules"].readTexts(&rules, rulesExample), files.readTexts(&paths, "[tokens/worker]"))
	if err != nil {
		return err
	}
	token, err := httpapi.ParseDeclaredToken(e.key, rules)
	if err != nil {
		return e.locate(err, fields)
	}
	if len(paths) == 0 || len(paths) > maxSecretFiles {
		return cmp.Or(files, e).errorf("a token needs secret_files with one file, or two during a rotation")
	}
	if err := p.addSecrets(token, paths); err != nil {
		return files.errorf("%w", err)
	}
	return nil
}

// addSecrets adds a token for each of its secrets. One of two files may be missing, because a Secret of Kubernetes and
// the access file do not change at the same moment. A missing file admits nobody.
func (p *accessParser) addSecrets(token access.Token, paths []string) error {
	missing := 0
	for _, path := range paths {
		if redact.Secrets(path) != path {
			return errors.New("has a secret in place of a path: put the secret into a file, and name that")
		}
		secret, err := p.readNamedFile(path)
		if errors.Is(err, fs.ErrNotExist) {
			if missing++; missing < len(paths) {
				p.Warnings = append(p.Warnings, fmt.Sprintf(
					"%s: %s does not exist, so only the token's other secret is accepted", token.Name, p.resolve(path)))
				continue
			}
		}
		if err != nil {
			return err
		}
		if token.ID, token.Hash, err = access.ParseDeclaredSecret(secret); err != nil {
			return fmt.Errorf("%s %w", p.resolve(path), err)
		}
		switch name, isKnown := p.tokenNames[token.ID]; {
		case !isKnown:
			p.tokenNames[token.ID] = token.Name
			p.Tokens = append(p.Tokens, token)
		case name != token.Name:
			return fmt.Errorf("%s has the secret of the token %s: give each name its own", p.resolve(path), name)
		}
	}
	return nil
}
