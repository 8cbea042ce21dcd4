package target

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/url"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/apiclient"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/base/apicode"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
)

// People paste names from Docker and from the browser, which join the registry and the image. The
// name of a cached repository begins with a host too, and a URL's path can be an http.prefix. So
// only commands that read may guess, and the others suggest a corrected command.

var (
	// BareAddress matches a registry's address as "docker login" takes it. A name without dots
	// needs a usual port, because "app:1" is an image.
	BareAddress = regexp.MustCompile(`^((localhost|[\w-]+(\.[\w-]+)+|\[[0-9a-f:]+\])(:[0-9]+)?|[\w-]+:(80|\d?443|500\d|5050|80[08]\d|3\d000))$`)
	// webPage matches the path of a web page, up to the name that the page shows.
	webPage = regexp.MustCompile(`^ui(/repository/|/image/|/status$|$)`)
)

// cutHost splits HOST[:PORT][/NAME], which skopeo writes after "docker://".
func cutHost(arg string) (host, name string, ok bool) {
	arg = strings.TrimPrefix(arg, "docker://")
	host, name, _ = strings.Cut(strings.TrimSuffix(arg, "/"), "/")
	return host, name, BareAddress.MatchString(host)
}

// splitURL returns the scheme and host of a URL, and its path without outer slashes.
func splitURL(address string) (origin, path string) {
	u, err := url.Parse(address)
	if err != nil || !IsAPIAddress(address) {
		return address, ""
	}
	return u.Scheme + "://" + u.Host, strings.Trim(u.Path, "/")
}

// withName puts a name, which may be "", before the arguments, and reports whether they then fit.
func (t *Registry) withName(name string, args []string) ([]string, bool) {
	if name == "" {
		return args, t.fits(args)
	}
	args = slices.Concat([]string{name}, args)
	takesImages := !t.FreeArguments || t.TakesPastedName
	return args, takesImages && t.fits(args)
}

// hasLocalRegistry reports whether this machine has any store or configuration, even a broken one.
func (t *Registry) hasLocalRegistry() bool {
	hasPasswordFile := t.Cmd.Flags().Changed("file")
	hasConfig := local.FindConfig() != "" && !t.ignoresConfigFile()
	if t.hasLocalFlag() || hasPasswordFile || hasConfig || os.Getenv(local.DirectoryVariable) != "" {
		return true
	}
	settings, err := config.Default("")
	return err != nil || !errors.Is(local.CheckStore(settings.Storage), fs.ErrNotExist)
}

// ignoresConfigFile reports whether the command takes local.ConfigFile for a workstation's copy,
// because its data directory is missing. A server with an unmounted disk looks the same, so neither
// a change nor "status" may turn to another registry.
func (t *Registry) ignoresConfigFile() bool {
	if !cli.OnlyReads(t.Cmd) || t.AsksLocalServer || local.FindConfig() != local.ConfigFile {
		return false
	}
	if t.Cmd.Flags().Lookup("file") != nil { // "user list" needs only the password file.
		if _, err := config.Load(local.ConfigFile); err == nil {
			return false
		}
	}
	dir := config.DataDirectoryIn(local.ConfigFile)
	_, err := os.Stat(dir)
	return dir != "" && errors.Is(err, fs.ErrNotExist)
}

// acceptPasted moves a registry from the first argument to t.URL, or a name from t.URL to the
// arguments, where that is safe.
func (t *Registry) acceptPasted(args []string) []string {
	origin, name := splitURL(t.URL)
	endsInVersion := strings.ContainsAny(path.Base(name), ":@")
	switch {
	case t.URL == "" && len(args) > 0 && cli.OnlyReads(t.Cmd):
		return t.acceptHost(args)
	case name != "" && cli.OnlyReads(t.Cmd):
		return t.findPrefix(args)
	case endsInVersion && len(args) == 0:
		if named, ok := t.withName(name, args); ok {
			t.URL = origin
			return named
		}
	}
	return args
}

// acceptHost takes the registry from a name without a scheme. A guessed host gets only HTTPS and
// its own stored login, never the token in --token-file.
func (t *Registry) acceptHost(args []string) []string {
	host, name, isHost := cutHost(args[0])
	named, fits := t.withName(name, args[1:])
	if !isHost || !fits || t.API.tokenFile != "" || t.hasLocalRegistry() {
		return args
	}
	t.URL = "https://" + host
	return named
}

// findPrefix divides the URL's path into the registry's http.prefix and a name. The longest prefix
// that has the API wins, so a correct URL keeps its meaning.
func (t *Registry) findPrefix(args []string) []string {
	origin, whole := splitURL(t.URL)
	parts := strings.Split(whole, "/")
	for n := len(parts); n >= 0; n-- {
		address := strings.Join(slices.Concat([]string{origin}, parts[:n]), "/")
		name := webPage.ReplaceAllString(strings.Join(parts[n:], "/"), "")
		if named, ok := t.withName(name, args); ok && !t.lacksAPI(address) {
			t.URL = address
			return named
		}
	}
	return args
}

func (t *Registry) lacksAPI(address string) bool {
	e, err := NewEndpoint(address, t.API.ca)
	return err == nil && apiclient.IsAbsent(t.Cmd.Context(), e.Base, e.Transport)
}

// suggestCorrection adds the corrected command to an error that a pasted name may have caused.
func (t *Registry) suggestCorrection(err error, args []string) error {
	isUnknown := imageadmin.KindOf(err) == imageadmin.Unknown || apiclient.Code(err) == apicode.NotFound
	isMistake := isUnknown || cli.ExitStatus(err) == cli.StatusUsage
	if !isMistake || t.MayGetSecret {
		return err
	}
	address, name, rest := t.intendedRegistry(args, isUnknown)
	origin, _ := splitURL(address)
	_, host, _ := strings.Cut(origin, "://")
	corrected, fits := t.withName(name, slices.Clone(rest))
	for i, arg := range corrected {
		corrected[i] = strings.TrimPrefix(strings.TrimPrefix(arg, origin+"/"), host+"/")
	}
	isSame := address == t.URL && slices.Equal(corrected, args)
	if !fits || isSame || !IsAPIAddress(address) || slices.ContainsFunc(corrected, cli.IsURL) {
		return err
	}
	flags := GivenFlags(t.Cmd, func(name string) bool { return name != "config" && name != "data" })
	words := slices.Concat(strings.Fields(t.Cmd.CommandPath())[1:], []string{address}, corrected, flags)
	return fmt.Errorf("%w; if %s is the registry, run: %s", err, host, CommandLine(words))
}

// intendedRegistry returns the URL that the user may have meant, or "". It also returns the name
// that was joined to the URL, and the remaining arguments.
func (t *Registry) intendedRegistry(args []string, isUnknown bool) (address, name string, rest []string) {
	if t.URL != "" && t.fits(args) && !slices.ContainsFunc(args, cli.IsURL) {
		return t.URL, "", args
	}
	if t.URL != "" || len(args) == 0 {
		address, name = splitURL(t.URL)
		return address, webPage.ReplaceAllString(name, ""), args
	}
	host, name, isHost := cutHost(args[0])
	mayBeCached := name != "" && !strings.Contains(host, ":") && t.hasLocalRegistry()
	if mayBeCached && isUnknown && t.local != nil {
		image, _ := imageadmin.ParseReference(args[0])
		_, mayBeCached = options.FullName(t.local, image.Repository)
	}
	if !isHost || mayBeCached {
		return "", "", args
	}
	if speaksPlainHTTP(t.Cmd.Context(), host) {
		return "http://" + host, name, args[1:]
	}
	return "https://" + host, name, args[1:]
}

// speaksPlainHTTP reports whether host is a port of this machine that answers without TLS, as a
// registry does before "init".
func speaksPlainHTTP(ctx context.Context, host string) bool {
	name, _, _ := net.SplitHostPort(host)
	if name != "localhost" && !net.ParseIP(name).IsLoopback() {
		return false
	}
	dialer := tls.Dialer{NetDialer: &net.Dialer{Timeout: 5 * time.Second}}
	conn, err := dialer.DialContext(ctx, "tcp", host)
	if err == nil {
		conn.Close()
	}
	_, isPlain := errors.AsType[tls.RecordHeaderError](err)
	return isPlain
}
