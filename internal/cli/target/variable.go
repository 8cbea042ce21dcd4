package target

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
)

// URLVariable holds the default URL of the registry.
const URLVariable = "ELLIPTICS_REGISTRY_URL"

// useDefaultURL takes the URL from URLVariable if the command would otherwise fail for lack of one.
// The variable never overrides a local registry, because that could redirect an existing script.
func (t *Registry) useDefaultURL(args []string) error {
	address := strings.TrimSpace(os.Getenv(URLVariable))
	if address == "" || t.URL != "" || t.hasLocalFlag() {
		return nil
	}
	requiresURL := t.NeedsURL || t.hasRemoteFlag()
	if !requiresURL && t.hasLocalRegistry() {
		return t.CheckWorkingDirectory()
	}
	if t.mayNameRegistry(args) {
		return nil
	}
	if !IsAPIAddress(address) { // The error omits the value, which may contain a password.
		return cli.Usagef("%s must be the URL of the registry without a login, such as https://registry.example.com", URLVariable)
	}
	t.URL = address
	t.Cmd.PrintErrf("using %s from %s\n", cli.Printable(address), URLVariable)
	return nil
}

// CheckWorkingDirectory is for a command that is about to use a local registry. If that registry
// is in the working directory, and URLVariable names another, the user may mean either. A command
// that changes something is then refused, and one that only reads says which registry it uses.
func (t *Registry) CheckWorkingDirectory() error {
	address := strings.TrimSpace(os.Getenv(URLVariable))
	isNamed := t.hasLocalFlag() || t.Cmd.Flags().Changed("file")
	if address == "" || isNamed {
		return nil
	}
	found, ok := local.InWorkingDirectory()
	if !ok || isSameURL(found.URL, address) {
		return nil
	}
	other := URLVariable
	if IsAPIAddress(address) { // Another value may contain a password.
		other = cli.Printable(address) + " from " + URLVariable
	}
	if cli.OnlyReads(t.Cmd) {
		t.Cmd.PrintErrf("using %s instead of %s\n", found.Path, other)
		return nil
	}
	return cli.Usagef("this could change %s, or %s; add %s, or give the URL as the first argument", found.Path, other, found.Flag)
}

func isSameURL(a, b string) bool {
	return strings.EqualFold(strings.TrimRight(a, "/"), strings.TrimRight(b, "/"))
}

// WarnOfIgnoredURL tells the user of a command with ExplicitURL that URLVariable has no effect,
// and shows the command with the URL and args. A local flag makes that obvious enough.
func (t *Registry) WarnOfIgnoredURL(args ...string) {
	address := strings.TrimSpace(os.Getenv(URLVariable))
	if address == "" || t.hasLocalFlag() {
		return
	}
	if !IsAPIAddress(address) {
		address = "URL" // The value may contain a password.
	}
	flags := GivenFlags(t.Cmd, func(string) bool { return true })
	line := CommandLine(slices.Concat([]string{t.Cmd.Name(), address}, args, flags))
	t.Cmd.PrintErrf("warning: %s was ignored; to ask that registry, run: %s\n", URLVariable, cli.Printable(line))
}

// explainIgnoredURL adds a remedy to the error of a command that has preferred local.ConfigFile to
// URLVariable. On a workstation, that file is often only a copy, or another program's.
func (t *Registry) explainIgnoredURL(err error) error {
	isIgnored := !t.ExplicitURL && os.Getenv(URLVariable) != "" && t.URL == "" && !t.hasLocalFlag() && local.FindConfig() == local.ConfigFile
	if err == nil || !isIgnored {
		return err
	}
	return fmt.Errorf("%w; to use %s, run the command in a directory without %s", err, URLVariable, local.ConfigFile)
}

// mayNameRegistry reports whether the arguments seem to name a registry in a wrong form, as in
// "rm staging.example.com app:1". Such a command must not run on the default registry.
func (t *Registry) mayNameRegistry(args []string) bool {
	if len(args) == 0 {
		return false
	}
	_, name, isHost := cutHost(args[0])
	startsWithHost := isHost && name == "" && !t.TakesUser && t.fits(args[1:])
	return startsWithHost || slices.ContainsFunc(args, cli.IsURL)
}
