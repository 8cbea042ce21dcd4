package config

import (
	"crypto/tls"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/elliptics-registry/elliptics-registry/internal/config/yamldoc"
)

// AuthNone records where the configuration says that the registry may run without logins. It is
// not part of Config, whose sections the members of a cluster compare.
type AuthNone struct {
	InFile     bool // auth: none
	InVariable bool // REGISTRY_AUTH=none
}

// IsSet reports whether the file or the environment says so.
func (n AuthNone) IsSet() bool { return n.InFile || n.InVariable }

// takeAuthNone records "auth: none" and REGISTRY_AUTH=none, and removes the former from the
// document. It returns environ without the latter, which would replace the file's logins.
func (d *decoder) takeAuthNone(root *yaml.Node, environ []string) []string {
	auth := yamldoc.Get(root, "auth")
	if method, _ := yamldoc.Text(auth); method == "none" {
		d.authNone.InFile = true
		removeValue(root, auth)
	}
	d.authNone.InVariable = slices.ContainsFunc(environ, isAuthNone)
	return slices.DeleteFunc(slices.Clone(environ), isAuthNone)
}

func isAuthNone(variable string) bool {
	value, isAuth := strings.CutPrefix(variable, variablePrefix+"AUTH=")
	return isAuth && yamldoc.Unquote(strings.TrimSpace(value)) == "none"
}

// HasLogins reports whether the registry restricts access in any way: with the section auth, with
// access rules, or with required client certificates.
func (s *Settings) HasLogins() bool {
	t := &s.Config.HTTP.TLS
	requiresCertificates := len(t.ClientCAs) > 0 && ClientAuth[t.ClientAuth] == tls.RequireAndVerifyClientCert
	return s.Config.Auth.Type() != "" || s.Policy.Access != nil || requiresCertificates
}
