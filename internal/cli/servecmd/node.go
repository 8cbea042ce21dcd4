package servecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/server/observe"
	"github.com/elliptics-registry/elliptics-registry/internal/server/systemd"
)

// nodeShutdownTimeout limits how long a stopping node takes to finish the requests in progress.
const nodeShutdownTimeout = 8 * time.Second

// nodeFilesInterval is how often a node checks that its data files still exist.
const nodeFilesInterval = 2 * time.Second

// nodeStartExtension keeps systemd from timing out a slow start. Each time a starting node reports
// progress, it asks systemd for this much more time.
const nodeStartExtension = 2 * time.Minute

// Node returns the command "node".
func Node() *cobra.Command {
	var (
		listen, data, sync string
		groups             []uint
		peers              []string
		maxRecord          string
		remote, acceptLoss bool
		known              markerFile
	)
	cmd := &cobra.Command{
		Use:   "node",
		Short: "Run an Elliptics node without a registry",
		Long: `Run an Elliptics node for registries and other clients of the Elliptics protocol. It
stores one replica for each --group in --data, and does not replicate data itself.

Without --listen, only processes of the same user can connect, through the socket
node.sock in --data. Registries address it as unix:DIR/node.sock, and other commands
with --data DIR. With --listen, the node also accepts TCP connections. The protocol has
no authentication, so anyone who can connect can read, change, and delete everything.

Nodes do not discover each other. Either list all nodes in the configuration of every
registry, or name the other nodes with --peer, so that a client learns all of them from
any one.`,
		Example: `  elliptics-registry node --data /var/lib/node1
  elliptics-registry node --data /var/lib/node1 --group 1 --listen 10.0.0.1:1025 --allow-remote \
    --peer 10.0.0.2:1025:2 --peer 10.0.0.3:1025:2`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			mode, err := node.ParseSyncMode(sync)
			if err != nil {
				return cli.Usagef("--sync: %w", err)
			}
			var list []uint32
			for _, g := range groups {
				if g == 0 || uint(uint32(g)) != g {
					return cli.Usagef("--group: bad value %d; expected a number from 1 to 4294967295", g)
				}
				list = append(list, uint32(g))
			}
			longest, err := humanize.ParseBytes(maxRecord)
			if err != nil || longest == 0 || longest > math.MaxInt64 {
				return cli.Usagef("--max-record: bad value %q; expected a size, such as 1TiB", maxRecord)
			}
			address, err := nodeAddress(listen)
			if err != nil {
				return err
			}
			for _, peer := range peers {
				if _, err := wire.ParseRemote(peer); err != nil {
					return cli.Usagef("--peer: %w", err)
				}
			}
			log, err := local.StartLog(cmd, observe.LogSection{Level: "info"})
			if err != nil {
				return err
			}
			if err := cmp.Or(known.Check(data), known.CheckMove(data)); err != nil {
				return err
			}
			if err := cluster.CheckStandalone(data); err != nil {
				return fmt.Errorf("%w; to read its images, use \"export --data\"", err)
			}
			// Ignore SIGHUP, which would otherwise end the process. A node has no settings to
			// reload.
			defer onHangup(func() {})()
			running, stop := untilReaderExits(cmd.Context())
			defer stop()
			n, err := backend.OpenNode(data, list, node.Config{
				Listen:      address,
				AllowRemote: remote,
				Peers:       peers,
				MaxRecord:   int64(longest),
				AcceptLoss:  acceptLoss,
				Starting:    running,
				Progress: func(group uint32, done, total int64) {
					_ = systemd.Starting(fmt.Sprintf("group %d has read %d%% of its data", group, done*100/max(total, 1)), nodeStartExtension)
				},
				Sync:   mode,
				Logger: log,
			})
			switch {
			case errors.Is(err, node.ErrRemoteAddress):
				return cli.Usagef("--listen: %s: %w; give a loopback address, or add --allow-remote on a private network", listen, node.ErrRemoteAddress)
			case err != nil:
				return unlessStopped(running, err)
			}
			known.Write(data, log)
			fmt.Fprintf(cmd.OutOrStdout(), "elliptics node of groups %v at %s, data in %s\n", list, n.Remote(), data)
			if address == "" {
				fmt.Fprintf(cmd.OutOrStdout(), "only your own processes can connect; for a TCP port: --listen 127.0.0.1:%s\n", nodePort)
			}
			if err := systemd.Ready("node at " + n.Remote()); err != nil {
				log.Warn(err.Error())
			}
			backend.GuardFiles(running, n, nodeFilesInterval, log) // It returns when the node must stop.
			_ = systemd.Stopping("waiting for requests")
			ctx, cancel := context.WithTimeout(context.Background(), nodeShutdownTimeout)
			defer cancel()
			return n.Shutdown(ctx)
		},
	}
	f := cmd.Flags()
	f.StringVar(&listen, "listen", "", "TCP `address` to listen on, such as 127.0.0.1:1025, or a port on localhost (default: only the socket in --data)")
	f.StringSliceVar(&peers, "peer", nil, "`host:port:family` of another node, to tell clients about; can be repeated, and may be this node itself")
	f.StringVar(&maxRecord, "max-record", "1TiB", "maximum `size` of a record, including gaps and reserved space")
	f.UintSliceVar(&groups, "group", []uint{1}, "`number` of a group; can be repeated")
	cli.PathVar(f, &data, "data", "./node-data", "data `directory`")
	known.add(f)
	f.StringVar(&sync, "sync", "always", "sync `mode`: always (before a write is acknowledged), interval, or none")
	cli.OfferValues(cmd, "sync", "always", "interval", "none")
	f.BoolVar(&acceptLoss, "accept-loss", false, acceptLossUsage)
	f.BoolVar(&remote, "allow-remote", false, "allow --listen on an address that other machines can reach")
	return cmd
}

// nodePort is the default TCP port of an Elliptics node.
const nodePort = "1025"

// nodeAddress completes the value of --listen. A port alone gets the host 127.0.0.1. An IP address
// or "localhost" alone gets the port nodePort. The form host:port:family loses its family.
func nodeAddress(s string) (string, error) {
	if s == "" {
		return "", nil
	}
	if _, err := strconv.ParseUint(s, 10, 16); err == nil {
		return net.JoinHostPort("127.0.0.1", s), nil
	}
	if host := strings.Trim(s, "[]"); host == "localhost" || net.ParseIP(host) != nil {
		return net.JoinHostPort(host, nodePort), nil
	}
	if r, err := wire.ParseRemote(s); err == nil && r.Family != wire.FamilyUnix {
		_, s = r.Dial()
	}
	host, port, err := net.SplitHostPort(s)
	_, badPort := strconv.ParseUint(port, 10, 16)
	switch {
	case err != nil || badPort != nil:
		return "", cli.Usagef("--listen: bad value %q; expected address:port, such as 127.0.0.1:1025, or a port such as 1025", s)
	case host != "" && host != "localhost" && net.ParseIP(host) == nil:
		return "", cli.Usagef("--listen: bad value %q; it must be an IP address or localhost, since the node sends it to clients", s)
	}
	return s, nil
}
