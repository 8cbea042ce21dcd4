package status

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"os"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/login"
)

var secretReplaced = problem.Define("cluster-secret-replaced", problem.Warning)

// StartFile is a file of keys or CAs that the registry reads only at its start.
type StartFile struct {
	key, path string
	content   []byte // the content that is in effect
}

// ReadStartFiles reads the files that a reload does not apply. It skips pipes, which cannot be read
// twice, and unreadable files, which make the start fail elsewhere.
func ReadStartFiles(c *config.Config) (files []StartFile) {
	add := func(key, path string) {
		if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
			return
		}
		if content, err := os.ReadFile(path); err == nil {
			files = append(files, StartFile{key, path, content})
		}
	}
	for _, path := range c.HTTP.TLS.ClientCAs {
		add("http.tls.clientcas", path)
	}
	if t := c.Auth.Token; t != nil {
		add("auth.token.rootcertbundle", t.RootCertBundle)
		if t.HasFixedKeys() {
			add("auth.token.jwks", t.JWKS)
		}
	}
	for i, issuer := range c.Auth.OIDC {
		add(fmt.Sprintf("auth.oidc[%d].ca", i), issuer.CA)
	}
	add("proxy.ca", c.Proxy.CA)
	for _, path := range c.Proxy.TLS.RootCAs {
		add("proxy.tls.rootcas", path)
	}
	for i, r := range c.Mirror.Registries {
		add(fmt.Sprintf("mirror.registries[%d].ca", i), r.CA)
	}
	for i, f := range c.Follow {
		add(fmt.Sprintf("follow[%d].ca", i), f.CA)
	}
	return files
}

// startFileProblems reports the files that would prevent the next start, or that have changed in
// vain.
func (m *Monitor) startFileProblems(context.Context) ([]problem.Problem, error) {
	if err := m.checkNamedFiles(); err != nil {
		return []problem.Problem{unusableConfig(err)}, nil
	}
	var changed []string
	isFresh := true
	for _, f := range m.startFiles {
		content, err := os.ReadFile(f.path)
		if err == nil && bytes.Equal(content, f.content) {
			continue
		}
		if err == nil {
			err = m.checkContent(f)
		}
		if err != nil {
			return []problem.Problem{unusableConfig(fmt.Errorf("%s: %w", f.key, err))}, nil
		}
		changed = append(changed, f.key)
		isFresh = isFresh && m.isFreshlyEdited(f.path)
	}
	if len(changed) == 0 {
		return nil, nil
	}
	p := restartNeeded.New("The files of these keys have changed, and are read only at the start: "+problem.Examples(changed), restartAdvice)
	if isFresh {
		p = p.AsNotice()
	}
	return []problem.Problem{p}, nil
}

// checkContent returns the error with which the next start would refuse a changed file.
func (m *Monitor) checkContent(f StartFile) error {
	if t := m.config.Auth.Token; t != nil && (f.path == t.RootCertBundle || f.path == t.JWKS) {
		return login.CheckTokenKeys(&m.config.Auth)
	}
	_, err := credentials.ReadCertificates(f.path)
	return err
}

// checkNamedFiles returns the error with which the next start would refuse one of the files that
// are not in Monitor.StartFiles. The registry needs them only now and then while it runs.
func (m *Monitor) checkNamedFiles() error {
	log := slog.New(slog.DiscardHandler)
	if p := m.settings.Storage; len(p.Cluster) > 0 && p.Secret != "" && !isPipe(p.Secret) {
		if err := cluster.Check(p.Cluster, p.Secret); err != nil {
			return err
		}
	}
	// Opening a pipe would block, or end the input of its reader.
	if path := m.config.Log.Audit; m.registry.Audit.LastError() == nil && !isPipe(path) {
		if _, err := access.OpenAudit(path, log); err != nil {
			return err
		}
	}
	for i, issuer := range m.config.Auth.OIDC {
		if isPipe(issuer.JWKS) {
			continue
		}
		if err := login.CheckKeySet(i, issuer); err != nil {
			return err
		}
	}
	return nil
}

// clusterSecretProblems reports a secret file with which this machine could not rejoin its cluster.
func (m *Monitor) clusterSecretProblems(context.Context) ([]problem.Problem, error) {
	c, file := m.storage.Cluster, m.settings.Storage.Secret
	if c == nil || isPipe(file) || !c.IsSecretReplaced() {
		return nil, nil
	}
	return []problem.Problem{secretReplaced.New("The other machines would refuse this one after a restart or a reload, because "+file+" has none of the secrets that are in use.",
		"Copy the file from a machine without this problem. If there is none, copy the file of one machine to all others, "+
			"and then reload all of them at once, which interrupts pushes briefly.")}, nil
}

// isPipe reports whether a path leads to a pipe, a socket, or a device.
func isPipe(path string) bool {
	info, err := os.Stat(path)
	return err == nil && !info.Mode().IsRegular() && !info.IsDir()
}
