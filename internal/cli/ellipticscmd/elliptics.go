package ellipticscmd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
)

// storeFlags are the flags of the subcommands of `elliptics`.
type storeFlags struct {
	remotes   []string
	settings  local.Flags
	groups    []uint
	namespace string
	checker   string
	rawID     bool
	json      bool
	timeout   time.Duration
}

// Elliptics returns the command "elliptics".
func Elliptics() *cobra.Command {
	var f storeFlags
	cmd := &cobra.Command{
		Use:   "elliptics",
		Short: "Inspect and change records on Elliptics nodes",
		Long: `Inspect Elliptics nodes, and change their records. These are low-level commands:
changing or removing the registry's records can make images unreadable.

--remote is any node of the cluster, through which the other nodes are discovered.
--data is the data directory of an embedded node, running or not. --config is the
configuration of a registry, whose groups and namespace become the defaults. Without any
of these flags, the command uses the node in
` + config.DefaultData + ` if there is one, and otherwise the node at ` + DefaultRemote + `.

A KEY is a name, which is hashed together with --namespace. With --id, it is the ID of a
record: 128 hexadecimal digits, as printed by lookup and iterate.`,
		Example: `  elliptics-registry elliptics routes --remote storage1:1025:2
  elliptics-registry elliptics read --remote storage1:1025:2 --namespace DOCKER images/abc/json
  elliptics-registry elliptics backends --data ./registry-data
  elliptics-registry elliptics iterate --remote storage1:1025:2 --group 2 --json`,
	}
	p := cmd.PersistentFlags()
	p.StringSliceVar(&f.remotes, "remote", nil, "`host:port:family` of a node (family 2: IPv4, 10: IPv6), or unix:PATH; can be repeated")
	f.settings.Add(p)
	p.Lookup("data").Usage = "data `directory` of an embedded node"
	p.UintSliceVar(&f.groups, "group", nil, "`number` of a group; can be repeated, in the order in which to query them (default: all groups)")
	p.Lookup("group").DefValue = "" // The usage text already states the default, so do not print a second one.
	p.StringVar(&f.namespace, "namespace", "", "`name` to hash together with the keys (default: that of --config, or none)")
	p.StringVar(&f.checker, "checker", "quorum", "`groups` that must succeed: one, quorum, or all")
	cli.OfferValues(cmd, "checker", "one", "quorum", "all")
	p.BoolVar(&f.rawID, "id", false, "KEY is a record ID of 128 hexadecimal digits")
	p.BoolVar(&f.json, "json", false, "print JSON, with one document per line for lists")
	p.DurationVar(&f.timeout, "timeout", 10*time.Second, "`time` to wait for a node")
	cmd.AddCommand(f.readCommand(), f.writeCommand(), f.lookupCommand(), f.removeCommand(),
		f.statCommand(), f.routesCommand(), f.backendsCommand(), f.iterateCommand())
	return cmd
}

// DefaultRemote is the node address that is used if neither the flags nor a data directory select a
// store. It is a variable so that tests can change it.
var DefaultRemote = "127.0.0.1:1025:2"

// target is a connection to the Elliptics cluster on which a command operates.
type target struct {
	client    *elliptics.Client
	groups    []uint32 // the Elliptics groups to use; nil means all groups
	namespace string
	close     func() error
}

// open connects to the cluster. The session uses the groups from --group, or else the groups from
// the configuration, or else all groups.
func (f *storeFlags) open(cmd *cobra.Command) (*target, *elliptics.Session, error) {
	checkers := map[string]elliptics.Checker{"one": elliptics.One, "quorum": elliptics.Quorum, "all": elliptics.All}
	checker, ok := checkers[f.checker]
	if !ok {
		return nil, nil, cli.Usagef("--checker: bad value %q; expected one, quorum or all", f.checker)
	}
	if f.timeout <= 0 {
		return nil, nil, cli.Usagef("--timeout: bad value %v; expected more than zero", f.timeout)
	}
	groups := make([]uint32, 0, len(f.groups))
	for _, g := range f.groups {
		if g == 0 || uint(uint32(g)) != g {
			return nil, nil, cli.Usagef("--group: bad value %d; expected a number from 1 to 4294967295", g)
		}
		if !slices.Contains(groups, uint32(g)) {
			groups = append(groups, uint32(g))
		}
	}
	s, err := f.connect(cmd)
	if err != nil {
		return nil, nil, err
	}
	if len(groups) == 0 {
		groups = s.groups
	}
	wait, cancel := context.WithTimeout(cmd.Context(), f.timeout)
	defer cancel()
	// Wait for the connections to all nodes. While a node is not connected, the client would route
	// requests for that node's keys to other nodes of the same group.
	if err := s.client.Settle(wait); err != nil {
		return nil, nil, errors.Join(err, s.close())
	}
	if len(groups) == 0 {
		for _, r := range s.client.Remotes() {
			for _, b := range r.Backends {
				if r.Connections > 0 && !slices.Contains(groups, b.Group) {
					groups = append(groups, b.Group)
				}
			}
		}
		slices.Sort(groups)
	}
	if cmd.Flag("namespace").Changed {
		s.namespace = f.namespace
	}
	return s, s.client.NewSession(groups...).WithNamespace(s.namespace).WithChecker(checker), nil
}

// connect connects to the nodes that the flags select.
func (f *storeFlags) connect(cmd *cobra.Command) (*target, error) {
	remote := cmd.Flag("remote").Changed
	data := cmd.Flag("data").Changed
	file := cmd.Flag("config").Changed
	switch {
	case remote && (data || file):
		return nil, cli.Usagef("--remote cannot be combined with --data or --config")
	case remote:
		return f.connectTo(f.remotes)
	case file:
		settings, err := f.settings.LoadExisting()
		if err != nil {
			return nil, err
		}
		return f.openStorage(cmd, settings, settings.Storage.Groups, settings.Storage.Namespace)
	}
	dir := f.settings.Data
	if fromVariable := os.Getenv(local.DirectoryVariable); !data && fromVariable != "" {
		dir = fromVariable
	}
	groups, err := node.Groups(dir)
	if err == nil && !data && len(groups) == 0 {
		return f.connectTo([]string{DefaultRemote})
	}
	if err != nil {
		return nil, local.ExplainPermission(err)
	}
	settings, err := f.settings.Load()
	if err != nil {
		return nil, err
	}
	if len(groups) > 0 {
		settings.Storage.Groups = groups
	}
	if err := local.CheckStore(settings.Storage); err != nil {
		return nil, err
	}
	return f.openStorage(cmd, settings, nil, "")
}

func (f *storeFlags) connectTo(remotes []string) (*target, error) {
	n, err := elliptics.New(elliptics.Config{Remotes: remotes, WaitTimeout: f.timeout, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return nil, cli.UsageError{Err: err}
	}
	return &target{client: n, close: n.Close}, nil
}

// openStorage opens a registry's storage. If the storage is a data directory that no process is
// serving, openStorage starts an embedded node on it for the duration of the command.
func (f *storeFlags) openStorage(cmd *cobra.Command, settings *config.Settings, groups []uint32, namespace string) (*target, error) {
	section := settings.Config.Log
	// Suppress warnings about unreachable nodes, because the command's own error reports them.
	section.Level = "error"
	log, err := local.StartLog(cmd, section)
	if err != nil {
		return nil, err
	}
	settings.Storage.WaitTimeout = f.timeout
	s, err := backend.OpenForTool(cmd.Context(), settings.Storage, log)
	if err != nil {
		return nil, local.ExplainPermission(err)
	}
	return &target{client: s.Client, groups: groups, namespace: namespace, close: s.Close}, nil
}

// run turns a function that needs a connected client into the body of a command.
func (f *storeFlags) run(do func(cmd *cobra.Command, n *elliptics.Client, s *elliptics.Session, args []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		store, s, err := f.open(cmd)
		if err != nil {
			return err
		}
		return errors.Join(do(cmd, store.client, s, args), store.close())
	}
}

// key converts a KEY argument to an Elliptics key. The argument is a record's name, or its ID if
// f.rawID is set.
func (f *storeFlags) key(s *elliptics.Session, arg string) (elliptics.Key, error) {
	if f.rawID {
		return elliptics.ParseKey(arg)
	}
	return s.Key(arg), nil
}

// table prints rows either as aligned text below a header, or as one JSON document for each row.
type table struct {
	json *json.Encoder
	text *tabwriter.Writer
}

func (f *storeFlags) table(w io.Writer, header string) *table {
	if f.json {
		return &table{json: json.NewEncoder(w)}
	}
	t := &table{text: tabwriter.NewWriter(w, 0, 8, 2, ' ', 0)}
	fmt.Fprintln(t.text, header)
	return t
}

// row prints one row: the document if JSON was requested, and otherwise the cells as text.
func (t *table) row(document any, format string, cells ...any) error {
	if t.json != nil {
		return t.json.Encode(document)
	}
	for i, c := range cells {
		switch c := c.(type) {
		case string:
			cells[i] = cli.Printable(c)
		case error:
			cells[i] = cli.Printable(c.Error())
		}
	}
	_, err := fmt.Fprintf(t.text, format+"\n", cells...)
	return err
}

func (t *table) end() error {
	if t.text == nil {
		return nil
	}
	return t.text.Flush()
}

func formatTime(t elliptics.Time) string {
	if t.IsZero() {
		return "-"
	}
	return t.Time().Format("2006-01-02T15:04:05.000000Z")
}

// errorText returns the message of err for JSON output, or "" if err is nil.
func errorText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}
