package ellipticscmd

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/big"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
)

// categories maps each value of --category to the statistics that it selects.
var categories = map[string]wire.MonitorCategories{
	"cache": wire.MonitorCache, "io": wire.MonitorIO, "commands": wire.MonitorCommands, "backend": wire.MonitorBackend,
	"stats": wire.MonitorStats, "procfs": wire.MonitorProcFS, "top": wire.MonitorTop, "all": wire.MonitorAll,
}

// StatDocument is what "elliptics stat" prints for each server.
type StatDocument struct {
	Remote     string          `json:"remote"`
	Statistics json.RawMessage `json:"statistics"`
}

func (f *storeFlags) statCommand() *cobra.Command {
	var names []string
	cmd := &cobra.Command{
		Use:   "stat",
		Short: "Print the statistics of every node",
		Long: `Print one JSON document for each node, with its address in "remote" and its statistics
in "statistics".`,
		Args: cobra.NoArgs,
		RunE: f.run(func(cmd *cobra.Command, n *elliptics.Client, _ *elliptics.Session, _ []string) error {
			var wanted wire.MonitorCategories
			for _, name := range names {
				c, ok := categories[name]
				if !ok {
					return fmt.Errorf("--category: bad value %q; expected cache, io, commands, backend, stats, procfs, top or all", name)
				}
				wanted |= c
			}
			out := json.NewEncoder(cmd.OutOrStdout())
			if !f.json {
				out.SetIndent("", "  ")
			}
			return eachServer(n, func(r elliptics.RemoteStatus) error {
				var stats json.RawMessage
				if err := n.Monitor(cmd.Context(), r.Address, wanted, &stats); err != nil {
					return err
				}
				return out.Encode(StatDocument{r.Address, stats})
			})
		}),
	}
	cmd.Flags().StringSliceVar(&names, "category", []string{"all"}, "`part` of the statistics: cache, io, commands, backend, stats, procfs, top, or all; can be repeated")
	cli.OfferValues(cmd, "category", slices.Sorted(maps.Keys(categories))...)
	return cmd
}

// eachServer calls do for every connected Elliptics server. It returns the errors of these calls,
// joined with one error for each server that is not connected.
func eachServer(n *elliptics.Client, do func(elliptics.RemoteStatus) error) error {
	var errs []error
	for _, r := range n.Remotes() {
		if r.Connections == 0 {
			errs = append(errs, fmt.Errorf("%s is not connected: %w", r.Address, r.Err))
			continue
		}
		errs = append(errs, do(r))
	}
	return errors.Join(errs...)
}

// RouteDocument is what "elliptics routes" prints in JSON for each backend (see package
// elliptics).
type RouteDocument struct {
	Remote      string  `json:"remote"`
	Connected   bool    `json:"connected"`
	Protocol    string  `json:"protocol,omitempty"`
	IndexShards int     `json:"index_shards"`
	Backend     *uint32 `json:"backend,omitempty"`
	Group       uint32  `json:"group,omitempty"`
	Share       float64 `json:"share"`
	Error       string  `json:"error,omitempty"`
}

// OwnerDocument is what "elliptics routes KEY" prints in JSON for each group: the node and the
// backend that are responsible for the key in that group.
type OwnerDocument struct {
	ID      string `json:"id"`
	Group   uint32 `json:"group"`
	Remote  string `json:"remote"`
	Backend uint32 `json:"backend"`
}

func (f *storeFlags) routesCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "routes [KEY]",
		Short: "List nodes and their groups, or find the owners of a key",
		Long: `List the nodes, their backends, and the share of its group's keys that each backend owns.
With a KEY, show the backend that owns it in each group.`,
		Args: cobra.MaximumNArgs(1),
		RunE: f.run(func(cmd *cobra.Command, n *elliptics.Client, s *elliptics.Session, args []string) error {
			if len(args) == 1 {
				key, err := f.key(s, args[0])
				if err != nil {
					return err
				}
				return f.owners(cmd, s, key)
			}
			shares := shareOfKeys(n.Remotes())
			t := f.table(cmd.OutOrStdout(), "SERVER\tPROTOCOL\tINDEX SHARDS\tBACKEND\tGROUP\tSHARE OF KEYS\tERROR")
			for _, r := range n.Remotes() {
				doc := RouteDocument{Remote: r.Address, Connected: r.Connections > 0, IndexShards: r.IndexShards, Error: errorText(r.Err)}
				if r.Version != (wire.Version{}) {
					doc.Protocol = fmt.Sprintf("%d.%d.%d.%d", r.Version[0], r.Version[1], r.Version[2], r.Version[3])
				}
				if r.Connections == 0 || len(r.Backends) == 0 {
					if err := t.row(doc, "%s\t%s\t%d\t-\t-\t-\t%s", r.Address, doc.Protocol, r.IndexShards, oneLine(doc.Error)); err != nil {
						return err
					}
					continue
				}
				for _, b := range r.Backends {
					doc.Backend = &b.Backend
					doc.Group = b.Group
					doc.Share = shares[elliptics.BackendRef{Group: b.Group, Remote: r.Address, Backend: b.Backend}]
					if err := t.row(doc, "%s\t%s\t%d\t%d\t%d\t%.1f %%\t", r.Address, doc.Protocol, r.IndexShards, b.Backend, b.Group, 100*doc.Share); err != nil {
						return err
					}
				}
			}
			return t.end()
		}),
	}
}

func oneLine(s string) string { return strings.Join(strings.Fields(s), " ") }

func (f *storeFlags) owners(cmd *cobra.Command, s *elliptics.Session, key elliptics.Key) error {
	var errs []error
	t := f.table(cmd.OutOrStdout(), "GROUP\tSERVER\tBACKEND")
	for _, g := range s.Groups() {
		b, err := s.Owner(g, key)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		doc := OwnerDocument{key.String(), g, b.Remote, b.Backend}
		errs = append(errs, t.row(doc, "%d\t%s\t%d", g, b.Remote, b.Backend))
	}
	return errors.Join(append(errs, t.end())...)
}

// shareOfKeys returns the fraction of its group's keys that each Elliptics backend owns. Each group
// is a hash ring, on which a backend has several positions (its IDs). The backend owns the keys
// from each of its positions up to the next position on the ring.
func shareOfKeys(remotes []elliptics.RemoteStatus) map[elliptics.BackendRef]float64 {
	type place struct {
		id    elliptics.Key
		owner elliptics.BackendRef
	}
	rings := make(map[uint32][]place)
	for _, r := range remotes {
		for _, b := range r.Backends {
			for _, id := range b.IDs {
				if r.Connections > 0 {
					rings[b.Group] = append(rings[b.Group], place{id, elliptics.BackendRef{Group: b.Group, Remote: r.Address, Backend: b.Backend}})
				}
			}
		}
	}
	shares := make(map[elliptics.BackendRef]float64)
	whole := new(big.Int).Lsh(big.NewInt(1), 8*wire.IDSize)
	for _, ring := range rings {
		slices.SortStableFunc(ring, func(a, b place) int { return a.id.Compare(b.id) })
		ring = slices.CompactFunc(ring, func(a, b place) bool { return a.id == b.id })
		for i, p := range ring {
			next := ring[(i+1)%len(ring)].id
			size := new(big.Int).Sub(new(big.Int).SetBytes(next[:]), new(big.Int).SetBytes(p.id[:]))
			if size.Sign() <= 0 { // The range wraps around the end of the ring.
				size.Add(size, whole)
			}
			share, _ := new(big.Rat).SetFrac(size, whole).Float64()
			shares[p.owner] += share
		}
	}
	return shares
}

func (f *storeFlags) backendsCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "backends",
		Short: "List the backends of every node, or change one",
		Long:  `List the backends of every node, including disabled ones.`,
		Args:  cobra.NoArgs,
		RunE: f.run(func(cmd *cobra.Command, n *elliptics.Client, _ *elliptics.Session, _ []string) error {
			t := f.table(cmd.OutOrStdout(), backendHeader)
			err := eachServer(n, func(r elliptics.RemoteStatus) error {
				list, err := n.BackendStatus(cmd.Context(), r.Address)
				if err != nil {
					return err
				}
				for _, b := range list {
					if err := backendRow(t, r, b); err != nil {
						return err
					}
				}
				return nil
			})
			return errors.Join(t.end(), err)
		}),
	}
	for _, c := range []struct {
		use, short string
		command    wire.BackendCommand
	}{
		{"enable", "Enable a backend", wire.BackendEnable},
		{"disable", "Disable a backend; its keys go to other backends of its group, but its records do not", wire.BackendDisable},
		{"read-only", "Make a backend reject writes", wire.BackendReadOnly},
		{"writable", "Make a backend accept writes again", wire.BackendWritable},
		{"defrag", "Start defragmentation, which frees the space of removed records", wire.BackendStartDefrag},
		{"stop-defrag", "Stop defragmentation", wire.BackendStopDefrag},
	} {
		cmd.AddCommand(&cobra.Command{
			Use:   c.use + " SERVER BACKEND",
			Short: c.short,
			Long:  c.short + ".\n\nSERVER is the address of a node, and BACKEND the number of a backend, as listed by \"backends\".",
			Args:  cobra.ExactArgs(2),
			RunE: f.run(func(cmd *cobra.Command, n *elliptics.Client, _ *elliptics.Session, args []string) error {
				number, err := strconv.ParseUint(args[1], 10, 32)
				if err != nil {
					return fmt.Errorf("BACKEND: bad value %q; expected a number", args[1])
				}
				server := cli.NodeName(n.Remotes(), args[0])
				got, err := n.ControlBackend(cmd.Context(), server, elliptics.BackendControl{Backend: uint32(number), Command: c.command})
				if err != nil {
					return err
				}
				t := f.table(cmd.OutOrStdout(), backendHeader)
				return errors.Join(backendRow(t, elliptics.RemoteStatus{Address: server}, got), t.end())
			}),
		})
	}
	return cmd
}

const backendHeader = "SERVER\tBACKEND\tGROUP\tSTATE\tWRITES\tDEFRAGMENTATION\tLAST START\tSTART ERROR"

// BackendDocument is the JSON output of "elliptics backends" and its subcommands.
type BackendDocument struct {
	Remote          string      `json:"remote"`
	Backend         uint32      `json:"backend"`
	Group           json.Number `json:"group,omitempty"` // absent if the backend is disabled
	State           string      `json:"state"`
	ReadOnly        bool        `json:"read_only"`
	Defragmentation string      `json:"defragmentation"`
	LastStart       string      `json:"last_start"`
	StartError      int32       `json:"start_error"`
	DelayMS         uint32      `json:"delay_ms"`
}

func backendRow(t *table, r elliptics.RemoteStatus, b elliptics.BackendStatus) error {
	group := "-" // unknown for a disabled backend
	for _, a := range r.Backends {
		if a.Backend == b.Backend {
			group = strconv.Itoa(int(a.Group))
		}
	}
	writes := "yes"
	if b.ReadOnly {
		writes = "no"
	}
	defrag := map[wire.DefragState]string{wire.DefragNone: "no", wire.DefragRunning: "running", wire.DefragSorting: "sorting", wire.DefragCompacting: "compacting"}[b.Defrag]
	doc := BackendDocument{
		Remote: r.Address, Backend: b.Backend, State: b.State.String(), ReadOnly: b.ReadOnly,
		Defragmentation: defrag, LastStart: formatTime(b.LastStart), StartError: b.StartError, DelayMS: b.Delay,
	}
	if group != "-" {
		doc.Group = json.Number(group)
	}
	return t.row(doc, "%s\t%d\t%s\t%s\t%s\t%s\t%s\t%d", r.Address, b.Backend, group, b.State, writes, defrag, formatTime(b.LastStart), b.StartError)
}
