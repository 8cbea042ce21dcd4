package main

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
)

// urlVariable holds the default URL of the registry.
const urlVariable = "ELLIPTICS_REGISTRY_URL"

// useDefaultURL takes the URL from urlVariable if the command would otherwise fail for lack of one.
// The variable never overrides a local registry, because that could redirect an existing script.
func (t *registryTarget) useDefaultURL(args []string) error {
	address := strings.TrimSpace(os.Getenv(urlVariable))
	if address == "" || t.url != "" || t.hasLocalFlag() || t.mayNameRegistry(args) {
		return nil
	}
	requiresURL := t.needsURL || t.hasRemoteFlag()
	if !requiresURL && t.hasLocalRegistry() {
		return nil
	}
	if !isAPIAddress(address) { // The error omits the value, which may contain a password.
		return cli.Usagef("%s must be the URL of the registry without a login, such as https://registry.example.com", urlVariable)
	}
	t.url = address
	t.cmd.PrintErrf("using %s from %s\n", cli.Printable(address), urlVariable)
	return nil
}

// explainIgnoredURL adds a remedy to the error of a command that has preferred localConfig to
// urlVariable. On a workstation, that file is often only a copy.
func (t *registryTarget) explainIgnoredURL(err error) error {
	isIgnored := !t.explicitURL && os.Getenv(urlVariable) != "" && t.url == "" && !t.hasLocalFlag() && findConfig() == localConfig
	if !isIgnored || cli.ExitStatus(err) != cli.StatusUsage {
		return err
	}
	return fmt.Errorf("%w; to use %s, run the command in a directory without %s", err, urlVariable, localConfig)
}

// mayNameRegistry reports whether the arguments seem to name a registry in a wrong form, as in
// "rm staging.example.com app:1". Such a command must not run on the default registry.
func (t *registryTarget) mayNameRegistry(args []string) bool {
	if len(args) == 0 {
		return false
	}
	_, name, isHost := cutHost(args[0])
	startsWithHost := isHost && name == "" && !t.takesUser && t.fits(args[1:])
	return startsWithHost || slices.ContainsFunc(args, cli.IsURL)
}
