package servecmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"strings"
	"sync/atomic"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/base/container"
	"github.com/elliptics-registry/elliptics-registry/internal/base/imagehost"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
	"github.com/elliptics-registry/elliptics-registry/internal/server"
	"github.com/elliptics-registry/elliptics-registry/internal/server/observe"
)

// Serve returns the command "serve".
func Serve() *cobra.Command {
	var flags local.Flags
	var listen string
	var acceptLoss, restore bool
	var cluster []string
	var secret, bucketURL string
	var known markerFile
	cmd := &cobra.Command{
		Use:   "serve",
		Short: "Run the registry",
		Long: `Run the registry. Without --config, images are stored in the directory --data.

SIGTERM or SIGINT stops the registry after the running requests have finished.` + problem.IfReloadable(` SIGHUP
reloads the settings that can change without a restart. So does an update of the
Kubernetes ConfigMap or Secret that holds the configuration.

Without a configuration file, closing the terminal also stops the registry, unless it
runs in the background or under nohup, or its output is redirected.`, "") + `

Exit status: 0 stopped by a signal, 1 failed, 2 wrong usage or a bad configuration.`,
		Args: cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 && len(cluster) > 0 {
				return cli.Usagef("unexpected %q; separate the machines of --cluster with commas only, as in reg1,reg2,reg3", args[0])
			}
			if len(args) > 0 && flags.Mirror != nil {
				return cli.Usagef("unexpected %q; separate the registries of --mirror with commas only, as in docker.io,ghcr.io", args[0])
			}
			// "serve" takes no arguments, so suggest the flag that the user probably meant. That is
			// usually --config, because registry:3 takes its configuration file as an argument.
			if len(args) > 0 {
				flag := "--config"
				if _, err := local.ListenAddress(args[0]); err == nil {
					flag = "--listen"
				}
				return cli.Usagef("unexpected %q; did you mean %s %s? %s", args[0], flag, args[0], cli.SeeHelp(cmd))
			}
			if flags.Mirror != nil && inContainer() {
				if err := useImageDefaults(&flags, &known); err != nil {
					return err
				}
			}
			// If the configuration file is in a Kubernetes volume, the server reloads it whenever
			// the volume's version changes. Record the version before reading the file, so that an
			// update between these two steps still causes a reload.
			volume := newProjectedVolume(flags.Config)
			settings, err := flags.Load()
			if err != nil {
				return err
			}
			local.WarnWithoutEmbeddedNode(cmd, &settings.Storage, "data", "accept-loss")
			settings.Storage.AcceptLoss = acceptLoss
			if len(cluster) > 0 {
				settings.Storage.Cluster = cluster
			}
			if secret != "" {
				settings.Storage.Secret = secret
			}
			if cmd.Flags().Changed("bucket") {
				if _, err := s3.ParseURL(bucketURL); err != nil {
					return cli.Usagef("--bucket: %w", err)
				}
				settings.Config.Bucket.URL = bucketURL
			}
			if cmd.Flags().Changed("restore") {
				settings.Config.Bucket.Restore = restore
				settings.MustRestore = restore
			}
			if restore && settings.Config.Bucket.URL == "" {
				return cli.Usagef("--restore needs --bucket, or bucket.url in the configuration")
			}
			if err := settings.CheckServedRules(); err != nil {
				return cli.UsageError{Err: err}
			}
			if err := settings.Storage.CheckCluster(); err != nil {
				return cli.UsageError{Err: err}
			}
			if err := settings.CheckUpstreams(); err != nil {
				return cli.UsageError{Err: err}
			}
			if err := local.SetListen(settings, listen); err != nil {
				return err
			}
			if err := local.CheckForgottenConfig(settings); err != nil {
				return err
			}
			guard := newEmptyStoreGuard(settings, known)
			if err := guard.check(settings); err != nil {
				return err
			}
			if err := checkDistributionVolume(settings); err != nil {
				return err
			}
			log, err := local.StartLog(cmd, settings.Config.Log)
			if err != nil {
				return err
			}
			chooseAccessLog(cmd, settings)
			observe.SetLogOutput(cmd.ErrOrStderr())
			settings.Version, settings.Commit = cli.ProgramVersion(), cli.ProgramCommit()
			ctx, stop := untilReaderExits(cmd.Context())
			defer stop()
			if settings.File == "" {
				ctx, stop = untilTerminalCloses(ctx, cmd.OutOrStdout())
				defer stop()
			}
			var running atomic.Pointer[server.Server]
			defer onHangup(func() {
				if server := running.Load(); server != nil {
					_ = server.Reload() // Reload logs its errors.
				}
			})()
			server, err := newServer(ctx, settings, guard, log)
			if err != nil {
				return unlessStopped(ctx, err)
			}
			guard.markAtStart(settings.Storage.Embedded, log)
			running.Store(server)
			defer volume.onUpdate(volumePollInterval, func() { _ = server.Reload() })()
			printWelcome(cmd.OutOrStdout(), settings, server)
			return server.Run(ctx)
		},
	}
	flags.Add(cmd.Flags())
	cmd.Flags().StringVar(&listen, "listen", "", "`address` to listen on, or a port on localhost (default "+config.DefaultListen+", or http.addr of the configuration)")
	cmd.Flags().StringSliceVar(&flags.Mirror, "mirror", nil, "run a cache of these `registries`, as in docker.io,ghcr.io, and accept no pushes")
	cmd.Flags().StringSliceVar(&cluster, "cluster", nil, "`machines` of the cluster, including this one, as in reg1,reg2,reg3")
	cli.PathVar(cmd.Flags(), &secret, "secret", "", "`file` with the secret of the cluster, see cluster secret")
	cmd.Flags().StringVar(&bucketURL, "bucket", "", "`URL` of an S3 bucket to back up to continuously, as in s3://images/production")
	cmd.Flags().BoolVar(&restore, "restore", false, "if the registry is empty, recover it from the backup in its bucket, and fail if there is none")
	known.add(cmd.Flags())
	cmd.Flags().BoolVar(&acceptLoss, "accept-loss", false, acceptLossUsage)
	return cmd
}

// unlessStopped returns the given startup error, or nil if a signal interrupted the startup.
func unlessStopped(ctx context.Context, err error) error {
	if ctx.Err() != nil && errors.Is(err, ctx.Err()) {
		return nil
	}
	return err
}

// imageAddress is the address within the container, which compose.yaml can publish on another port.
const imageAddress = "localhost:5000"

const acceptLossUsage = "start even if files of the data directory are missing or truncated; their records are lost, which cannot be undone"

// printWelcome prints what a new user needs to know.
func printWelcome(w io.Writer, s *config.Settings, server *server.Server) {
	where := "Elliptics nodes " + strings.Join(s.Storage.Nodes, " ")
	if server.Storage().Node != nil {
		where = s.Storage.Embedded
	}
	if len(s.Storage.Cluster) > 0 {
		where = s.Storage.Embedded + ", and on the other machines of the cluster"
	}
	fmt.Fprintf(w, "elliptics-registry %s\n", cli.ProgramVersion())
	fmt.Fprintf(w, "  images in  %s\n", where)
	if backup := s.Config.Bucket.URL; backup != "" {
		if local := int64(s.Config.Bucket.Local); local > 0 {
			backup += ", which has the only copy of the layers beyond " + cli.Size(local)
		}
		fmt.Fprintf(w, "  backup in  %s\n", backup)
	}
	if upstreams := s.Config.Mirror.Names(); len(upstreams) > 0 {
		fmt.Fprintf(w, "  cache of   %s\n", strings.Join(upstreams, ", "))
	}
	if address, ok := server.Addr().(*net.TCPAddr); ok {
		printOpenAddress(w, s, address)
		here := server.PushAddress(&s.Config.HTTP)
		if port := container.ComposePort(); port != "" && here == imageAddress {
			here = net.JoinHostPort("localhost", port)
		}
		public, err := url.Parse(s.Config.HTTP.Host)
		if err != nil || public.Host == "" {
			public = &url.URL{Scheme: local.Scheme(&s.Config.HTTP), Host: here}
		}
		imageHost := imagehost.Of(public.Scheme, public.Host)
		prefix := strings.TrimRight(s.Config.HTTP.Prefix, "/")
		switch mirrored := s.Config.Proxy.RemoteURL; {
		case prefix != "": // Container clients always request /v2/, and cannot add a path prefix.
			fmt.Fprintf(w, "  listens on %s; clients need a reverse proxy that rewrites /v2/ to %s/v2/ (http.prefix)\n", here, prefix)
		case mirrored != "":
			fmt.Fprintf(w, "  pull from  %s, a cache of %s\n", here, config.WithoutLogin(mirrored))
		case s.Config.Mirror.Only: // It accepts no pushes.
		case imageHost != here: // Scripts read the listener's address from this line.
			fmt.Fprintf(w, "  push to    %s, from this machine; from others: docker push %s/hello:1\n", here, imageHost)
		default:
			fmt.Fprintf(w, "  push to    %s, as in: docker push %s/hello:1\n", here, here)
		}
		if upstreams := s.Config.Mirror.Registries; len(upstreams) > 0 && prefix == "" {
			fmt.Fprintf(w, "  pull from  %s, as in: docker pull %s/%s\n", here, imageHost, upstreams[0].Example())
		}
		page := "/ui/"
		if s.Config.Mirror.Only {
			page = "/ui/cache"
		}
		fmt.Fprintf(w, "  browse at  %s://%s%s%s\n", public.Scheme, public.Host, prefix, page)
	} else {
		fmt.Fprintf(w, "  listens on %s, a unix socket\n", server.Addr())
	}
	fmt.Fprintf(w, "  stop with  Ctrl-C\n")
}

// printOpenAddress prints the listener's address if other machines can use it without a login,
// because the other lines may name only localhost.
func printOpenAddress(w io.Writer, s *config.Settings, address *net.TCPAddr) {
	if !s.HasLogins() && !address.IP.IsLoopback() {
		fmt.Fprintf(w, "  open on    %s, without a login, to everyone who can reach it\n", address)
	}
}
