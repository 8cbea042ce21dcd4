package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/url"
	"strings"

	"github.com/spf13/pflag"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/apiclient"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
)

// apiFlags are the flags of the commands that are clients of a running registry.
type apiFlags struct {
	tokenFile, ca string
	// dockerOnly makes a command ignore the credentials from "podman login". The commands "scan"
	// and "search" set it so as not to break existing scripts that run them without a login. Such a
	// script would fail if the command picked up an outdated Podman login.
	dockerOnly bool
}

func (f *apiFlags) add(flags *pflag.FlagSet) {
	logins := "docker login or podman login"
	if f.dockerOnly {
		logins = "docker login"
	}
	flags.StringVar(&f.tokenFile, "token-file", "", "`file` with a token from \"token create\" (default: the login from "+logins+")")
	flags.StringVar(&f.ca, "ca", "", "`file` with additional CA certificates for the registry")
}

// connect returns a client for the JSON API of the registry at address. It also returns options
// with which the caller can create a client that pulls images with the same credentials. All errors
// are usage errors.
func (f *apiFlags) connect(ctx context.Context, address string) (*apiclient.Client, remote.ClientOptions, error) {
	opt := remote.ClientOptions{URL: address}
	u, err := url.Parse(address)
	if err != nil || !isAPIAddress(address) {
		// Omit the address, which may contain a password.
		return nil, opt, cli.Usagef("the first argument must be the URL of the registry without a login, such as https://registry.example.com")
	}
	if opt.RootCAs, err = trustedCAs(address, f.ca); err != nil {
		return nil, opt, cli.Usagef("--ca: %v", err)
	}
	login := &cachedLogin{read: func(ctx context.Context) (string, string, error) { return f.readLogin(ctx, address) }}
	if _, _, err := login.get(ctx, false); err != nil {
		return nil, opt, cli.UsageError{Err: err}
	}
	opt.Credentials = login.get
	opt.Certificates = clientCertificates(address)
	return apiclient.New(u, login.get, &tls.Config{RootCAs: opt.RootCAs, Certificates: opt.Certificates}), opt, nil
}

// isAPIAddress reports whether an address can be the URL of a registry, without a login.
func isAPIAddress(address string) bool {
	u, err := url.Parse(address)
	return err == nil && (u.Scheme == "https" || u.Scheme == "http") && u.Host != "" && u.RawQuery == "" && u.User == nil
}

func (f *apiFlags) readLogin(ctx context.Context, address string) (user, password string, err error) {
	if f.tokenFile == "" {
		if user, password, err = dockerLogin(ctx, address); err != nil {
			return "", "", fmt.Errorf("cannot read the credentials of \"docker login\": %w; use --token-file instead", errors.Unwrap(err))
		}
		if password == "" && !f.dockerOnly {
			user, password = podmanLogin(ctx, address)
		}
		return user, password, nil
	}
	text, err := credentials.ReadText(f.tokenFile)
	if err != nil {
		return "", "", fmt.Errorf("--token-file: %w", err)
	}
	password = strings.TrimSpace(string(text))
	if password == "" {
		return "", "", fmt.Errorf("--token-file: %s is empty", f.tokenFile)
	}
	return "token", password, nil
}
