package statuscmd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/apiclient"
	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/server"
	"github.com/elliptics-registry/elliptics-registry/internal/server/certs"
	"github.com/elliptics-registry/elliptics-registry/internal/server/ready"
)

// Health returns the command "health".
func Health() *cobra.Command {
	var (
		flags   local.Flags
		listen  string
		timeout time.Duration
		asJSON  bool
		quorum  bool
	)
	cmd := &cobra.Command{
		Use:   "health",
		Short: "Check whether the registry on this machine is healthy",
		Long: `Check the registry that runs on this machine with the same configuration or data directory.
It is healthy if pulls work (/readyz). Other problems, such as a full disk or a group that is
being backfilled, are printed as well. The health check of the container image uses this
command.

Exit status: 0 healthy, 1 not healthy or not running, 2 wrong usage.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if listen == "" {
				flags.FindInstalled()
			} else {
				flags.LookupFor = nil // "serve --listen" does not look for a file either.
			}
			settings, err := flags.Load()
			if err != nil {
				return err
			}
			if err := local.SetListen(settings, listen); err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(cmd.Context(), timeout)
			defer cancel()
			path := "/readyz" // not affected by http.prefix
			if quorum {
				path += "?quorum"
			}
			condition, err := findHealth(ctx, &flags, settings, listen, path)
			switch {
			case condition == nil:
			case asJSON:
				err = errors.Join(err, json.NewEncoder(cmd.OutOrStdout()).Encode(condition))
			case err == nil:
				printProblems(cmd.OutOrStdout(), condition)
			}
			return err
		},
	}
	flags.AddWithLookup(cmd)
	cmd.Flags().StringVar(&listen, "listen", "", "`address` or port of the registry, as in serve --listen")
	cmd.Flags().DurationVar(&timeout, "timeout", 10*time.Second, "how long to wait for a response")
	cmd.Flags().BoolVar(&asJSON, "json", false, "print the response of /readyz")
	cmd.Flags().BoolVar(&quorum, "quorum", false, "in a cluster, also fail while this machine is not part of a quorum (/readyz?quorum)")
	return cmd
}

// printProblems prints the problems of a registry that is able to serve pulls.
func printProblems(w io.Writer, c *ready.Condition) {
	if len(c.Reasons) > 0 {
		fmt.Fprintf(w, "%s: %s\n", c.Status, strings.Join(c.Reasons, "; "))
	}
	if len(c.FailingTasks) > 0 {
		fmt.Fprintf(w, "failing background tasks: %s; the log and the Status page name the cause\n", strings.Join(c.FailingTasks, ", "))
	}
}

// findHealth finds the address of the local registry and queries its health at path.
func findHealth(ctx context.Context, flags *local.Flags, settings *config.Settings, listen, path string) (*ready.Condition, error) {
	if listen != "" {
		return askHealth(ctx, settings, path)
	}
	// If --data names a directory that no process has open, the registry is not running, so do not
	// send a request. A response from its last known address, or from the configured address, could
	// only come from an unrelated registry.
	if dir := settings.Storage.Embedded; flags.Given("data") && dir != "" && backend.InUse(settings.Storage) == nil {
		if err := local.CheckStore(settings.Storage); err != nil {
			return nil, err
		}
		return nil, fmt.Errorf("health: no registry is running on %s; start it with serve", dir)
	}
	if running, ok := withRunningAddress(settings); ok {
		if condition, err := askHealth(ctx, running, path); !isRefusedConnection(err) {
			return condition, err
		}
		// The connection was refused, so the recorded address is left over from a killed registry.
		// Try the configured address instead.
	} else if flags.Given("data") {
		if err := local.CheckStore(settings.Storage); err != nil {
			return nil, err
		}
	}
	condition, err := askHealth(ctx, settings, path)
	if isRefusedConnection(err) {
		err = fmt.Errorf("%w; if \"serve\" runs with --listen, pass the same --listen to this command", err)
	}
	return condition, err
}

// withRunningAddress returns a copy of s whose HTTP address is the address that a running registry
// has recorded in its data directory. It returns false if no address can be read there.
func withRunningAddress(s *config.Settings) (*config.Settings, bool) {
	if s.Storage.Embedded == "" {
		return nil, false
	}
	at, err := server.ReadListening(s.Storage.Embedded)
	if err != nil {
		return nil, false
	}
	running, c := *s, *s.Config
	running.Config = &c
	c.HTTP.Net = at.Network
	c.HTTP.Addr = at.Address
	c.HTTP.TLS = config.TLS{}
	if at.Local != "" {
		c.HTTP.Net = "tcp"
		c.HTTP.Addr = at.Local
	} else if at.TLS {
		c.HTTP.TLS.Certificate = listeningTLS
	}
	return &running, true
}

// listeningTLS is a placeholder for the certificate path of a running registry that uses TLS. The
// file is never read. A non-empty path merely makes the function scheme return "https".
const listeningTLS = "unknown"

func isRefusedConnection(err error) bool {
	return errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, syscall.ENOENT)
}

// askHealth requests path, and returns an error unless the registry is ready. It also returns
// the registry's own description of its health, or nil if the response contains none.
func askHealth(ctx context.Context, s *config.Settings, path string) (*ready.Condition, error) {
	network, address, base, err := selfAddress(s)
	if err != nil {
		return nil, err
	}
	client := http.Client{Transport: apiclient.LocalTransport(network, address, target.ClientCertificates(cmp.Or(s.Config.HTTP.Host, base)))}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, base+path, nil)
	if err != nil {
		return nil, err
	}
	resp, err := client.Do(req)
	if err != nil {
		if u, ok := errors.AsType[*url.Error](err); ok {
			err = u.Err
		}
		return nil, fmt.Errorf("health: no response from %s: %w", address, err)
	}
	defer resp.Body.Close()
	detail, _ := io.ReadAll(io.LimitReader(resp.Body, 64<<10))
	condition := new(ready.Condition)
	why := strings.Join(strings.Fields(string(detail)), " ")
	if json.Unmarshal(detail, condition) != nil || condition.Status == "" {
		condition = nil // The response is from another program, or from a proxy.
	} else if len(condition.Reasons) > 0 {
		why = strings.Join(condition.Reasons, "; ")
	}
	if resp.TLS != nil && certs.IsPlaceholder(resp.TLS.PeerCertificates[0]) {
		return condition, fmt.Errorf("health: the registry at %s has no certificate from Let's Encrypt; its log names the cause", address)
	}
	if resp.StatusCode == http.StatusOK {
		return condition, nil
	}
	return condition, fmt.Errorf("health: %s responds with %s: %s", address, resp.Status, why)
}

// selfAddress returns the network and the address to dial in order to reach the local registry. The
// third result is the registry's URL, without a path.
func selfAddress(s *config.Settings) (network, address, base string, err error) {
	c := s.Config.HTTP
	if c.Net == "unix" {
		return "unix", c.Addr, local.Scheme(&c) + "://localhost", nil
	}
	host, port, err := net.SplitHostPort(c.Addr)
	if err != nil {
		return "", "", "", fmt.Errorf("http.addr: %w", err)
	}
	if ip := net.ParseIP(host); host == "" || ip != nil && ip.IsUnspecified() {
		host = "127.0.0.1" // not "localhost", because a container image may lack /etc/hosts
	}
	address = net.JoinHostPort(host, port)
	return "tcp", address, local.Scheme(&c) + "://" + address, nil
}
