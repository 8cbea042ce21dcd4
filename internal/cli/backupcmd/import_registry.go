package backupcmd

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/importer"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
)

// registryFlags are the flags of "import" that apply only if the source is a running registry.
type registryFlags struct {
	set                        *pflag.FlagSet
	username, passwordFile, ca string
	connections                int
	filter                     importer.Filter
}

func (f *registryFlags) add(cmd *cobra.Command) {
	f.set = pflag.NewFlagSet("registry", pflag.ContinueOnError)
	f.set.StringVar(&f.username, "username", "", "`name` to log in to a registry with (default: from docker login or podman login)")
	f.set.StringVar(&f.passwordFile, "password-file", "", "`file` with the password or token for --username")
	f.set.StringVar(&f.ca, "ca", "", "`file` with additional CA certificates for a registry")
	f.set.StringArrayVar((*[]string)(&f.filter.Tags), "tags", nil, "import only a registry's tags that match this `pattern`, such as 'v*'; can be repeated")
	f.set.StringArrayVar((*[]string)(&f.filter.Exclude), "exclude", nil, "skip a registry's repositories that match this `pattern`, such as 'ci/**'; can be repeated")
	f.set.IntVar(&f.connections, "connections", config.MaxConnections, "highest `number` of connections to a registry for one layer; 1 turns parallel ranges off, as --rate does")
	cmd.Flags().AddFlagSet(f.set)
}

// checkUnused returns an error if any of the registryFlags was given.
func (f *registryFlags) checkUnused() (err error) {
	f.set.VisitAll(func(flag *pflag.Flag) {
		if flag.Changed {
			err = cli.Usagef("--%s needs a running registry as the SOURCE, such as https://registry.example.com", flag.Name)
		}
	})
	return err
}

// importRegistry imports from the running registry at address.
func (f *importFlags) importRegistry(cmd *cobra.Command, address string) error {
	if f.tokens {
		return cli.Usagef("--tokens needs a backup as the SOURCE")
	}
	client, err := f.registry.client(cmd.Context(), address, f.options.Rate)
	if err != nil {
		return cli.UsageError{Err: err}
	}
	defer client.Close()
	cli.WarnOfPatterns(cmd, f.registry.filter.Exclude)
	if file := f.registry.passwordFile; file != "" {
		if _, password, err := f.registry.readPassword(cmd.Context()); err == nil && credentials.PasswordMistake(password) != "" {
			fmt.Fprintln(cmd.ErrOrStderr(), "warning: --password-file:", file, credentials.PasswordMistake(password))
		}
	}
	err = f.importInto(cmd, func(store *images.Store) *importer.Importer {
		return importer.NewForRegistry(client, f.registry.filter, store, f.options)
	})
	_, isUntrusted := errors.AsType[*tls.CertificateVerificationError](err)
	switch {
	case errors.Is(err, remote.ErrNoCatalog):
		return cli.Usagef("%v; log in as a user who may list them, or name them: import %s team/app team/web", err, address)
	case isUntrusted && f.registry.ca != "":
		return target.ExplainUntrusted(err, f.registry.ca)
	case isUntrusted:
		return fmt.Errorf("%w; if the source registry has a private CA, pass the CA's certificate with --ca", err)
	case errors.Is(err, http.ErrSchemeMismatch):
		_, rest, _ := strings.Cut(address, "://")
		return fmt.Errorf("%w; if the source registry has no TLS, use http://%s", err, rest)
	case errors.Is(err, remote.ErrUnavailable):
		return fmt.Errorf("%w; to continue, run the same command again later", err)
	}
	return err
}

func (f *registryFlags) client(ctx context.Context, address string, rate int64) (*remote.Client, error) {
	u, err := url.Parse(address)
	switch {
	case err != nil || u.Scheme != "https" && u.Scheme != "http" || u.Host == "" || u.RawQuery != "":
		// Omit the address, which may contain a password.
		return nil, errors.New("the SOURCE is not the URL of a registry, such as https://registry.example.com")
	case u.User != nil:
		return nil, errors.New("the URL must not contain a login; use --username and --password-file, or \"docker login\"")
	case (f.username == "") != (f.passwordFile == ""):
		return nil, errors.New("--username and --password-file must be given together")
	case f.connections < 1 || f.connections > config.MaxConnections:
		return nil, fmt.Errorf("--connections must be from 1 to %d", config.MaxConnections)
	}
	for _, pattern := range f.filter.Tags {
		if err := policy.CheckTags(pattern); err != nil {
			return nil, fmt.Errorf("--tags %q: %w", pattern, err)
		}
	}
	for _, pattern := range f.filter.Exclude {
		if err := policy.CheckRepositories(pattern); err != nil {
			return nil, fmt.Errorf("--exclude %q: %w", pattern, err)
		}
	}
	source, err := target.NewEndpoint(address, f.ca)
	if err != nil {
		return nil, err
	}
	defer source.Transport.CloseIdleConnections()
	login := &target.CachedLogin{Read: f.readPassword}
	if f.username == "" {
		login.Read = target.LoginFinder{Endpoint: source, PodmanIsOptional: true, Instead: "--username and --password-file"}.Find
	}
	if _, _, err := login.Get(ctx, false); err != nil {
		return nil, err
	}
	opt := source.PullOptions(login.Get)
	opt.LoginHint = `no login was found; use "docker login", or --username and --password-file`
	opt.Connections = f.connections
	if rate > 0 {
		opt.Connections = 1 // Ranges would read ahead of the rate.
	}
	return remote.NewClient(opt)
}

func (f *registryFlags) readPassword(context.Context) (user, password string, err error) {
	text, err := credentials.ReadText(f.passwordFile)
	if err != nil {
		return "", "", fmt.Errorf("--password-file: %w", err)
	}
	return f.username, strings.TrimRight(string(text), "\r\n"), nil
}
