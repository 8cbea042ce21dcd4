package configcmd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/groupcheck"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
	"github.com/elliptics-registry/elliptics-registry/internal/server"
	"github.com/elliptics-registry/elliptics-registry/internal/server/boot"
	"github.com/elliptics-registry/elliptics-registry/internal/server/exposure"
	"github.com/elliptics-registry/elliptics-registry/internal/server/login"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
)

const checkConfigHelp = `Check a configuration file and the files that it names, without starting anything.
Without FILE, check the configuration of the installed package, or else ./config.yml.
For the package's bucket, the key may also be in /etc/default/elliptics-registry.

The command fails for the errors that keep "serve" from starting, and for values that
cannot mean what they appear to. "serve" refuses such values in retention and immutable
rules, and an enforced pull rule that would only report in the cache. It only logs the
others. The command warns about questionable settings, such as those without an effect.
With --strict, it fails for these too.

It also fails if the data directory has had logins or access rules that the file lacks.
It does not check whether an address or the data directory is in use, whether that
directory is unexpectedly empty, or whether other servers are reachable. It reads files
with your permissions, so run it as the registry's user to check theirs.

--connect also connects to the nodes and checks that each group of
storage.elliptics.groups is on one of them, and that the file has their logins.
For an embedded node, it checks which groups the data directory has. With a bucket, it
tries each operation that the backup needs, on temporary objects. It tries each login of
a cache and each issuer of single sign-on, and only warns if one fails, even with
--strict. To check a running cluster, use "cluster status".

Exit status: 0 the configuration is good, 1 it has errors, 2 wrong use of this
command. "serve" exits with 2 for a bad configuration.`

// singleGroupWarning is printed if the registry uses external Elliptics nodes with only one group.
// That is risky only if the nodes run dnet_ioserv, the original C++ server of Elliptics. The
// configuration does not say which server they run, so even --strict does not turn this warning
// into an error.
const singleGroupWarning = "there is only one group; if it runs dnet_ioserv, a crash of that server can lose an acknowledged write, so use three groups"

// checkConfigFlags are the flags of "check-config".
type checkConfigFlags struct {
	connect, strict bool
	timeout         time.Duration
	plan            string // the URL of a registry
	json            bool
	api             target.APIFlags
}

// CheckConfig returns the command "check-config".
func CheckConfig() *cobra.Command {
	var f checkConfigFlags
	cmd := &cobra.Command{
		Use:   "check-config [FILE]",
		Short: "Check a configuration file, or preview its policy",
		Long:  checkConfigHelp + planHelp,
		Args:  cobra.MaximumNArgs(1),
		RunE:  f.run,
	}
	cmd.Flags().BoolVar(&f.connect, "connect", false, "also check the nodes or the data directory, the bucket, a cache's logins, and the issuers")
	cmd.Flags().BoolVar(&f.strict, "strict", false, "also fail for questionable settings")
	cmd.Flags().DurationVar(&f.timeout, "timeout", 10*time.Second, "how long --connect waits for the nodes, the bucket, and each upstream or issuer")
	cmd.Flags().StringVar(&f.plan, "plan", "", "show what the file's policy would change in the registry at this `URL`")
	cmd.Flags().BoolVar(&f.json, "json", false, "print the plan as JSON")
	f.api.Add(cmd.Flags())
	return cmd
}

func (f *checkConfigFlags) run(cmd *cobra.Command, args []string) error {
	if err := f.checkPlanFlags(cmd); err != nil {
		return err
	}
	file := local.FindConfig()
	if len(args) > 0 {
		file = args[0]
	} else if file == "" {
		return cli.Usagef("%s does not exist; name the file to check: check-config FILE", local.InstalledConfig)
	}
	if cmd.Flags().Changed("plan") {
		return cli.WithExitStatus(func(*cobra.Command, []string) error { return f.showPlan(cmd, file) })(cmd, args)
	}
	s, err := local.LoadConfig(file)
	if err != nil {
		return err
	}
	found, err := f.check(cmd, s)
	if err == nil {
		fmt.Fprintf(cmd.OutOrStdout(), "%s: ok: %s\n", file, summarizeConfig(s))
	}
	if !f.strict {
		for _, w := range s.Warnings {
			fmt.Fprintf(cmd.OutOrStdout(), "warning: %s\n", w)
		}
	}
	if err != nil {
		return err
	}
	for _, note := range append(configNotes(s), found...) {
		fmt.Fprintf(cmd.OutOrStdout(), "%s: %s\n", file, note)
	}
	return nil
}

// check returns an error if the configuration is invalid. With --connect, it also checks the
// storage, the bucket, the cache's logins, and the issuers, and returns lines that describe them.
func (f *checkConfigFlags) check(cmd *cobra.Command, s *config.Settings) (found []string, err error) {
	mistakes := s.Tolerated
	if f.strict {
		mistakes = slices.Concat(s.Tolerated, s.Warnings)
	}
	if len(mistakes) > 0 {
		return nil, errors.New(strings.Join(mistakes, "\n"))
	}
	if err := errors.Join(s.Storage.CheckCluster(), server.Check(s)); err != nil {
		return nil, err
	}
	if s.Storage.Embedded != "" {
		if _, err := node.Groups(s.Storage.Embedded); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf("%s: %w", s.File, err)
		}
		if err := server.CheckMarker(s); err != nil {
			return nil, fmt.Errorf("%s: %w", s.File, err)
		}
	}
	if !f.connect {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), f.timeout)
	defer cancel()
	storage, err := checkStorage(ctx, cmd, s)
	if err == nil {
		found, err = f.checkBucket(cmd.Context(), s)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", s.File, err)
	}
	issuers, err := login.TryIssuers(cmd.Context(), s.Config.Auth.OIDC, f.timeout)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", s.File, err)
	}
	for _, line := range slices.Concat(options.TryCacheLogins(cmd.Context(), s.Config, f.timeout), issuers) {
		found = append(found, cli.Printable(line))
	}
	return append(storage, found...), nil
}

func summarizeConfig(s *config.Settings) string {
	summary := fmt.Sprintf("listens on %s; embedded node in %s", s.Config.HTTP.Addr, s.Storage.Embedded)
	if len(s.Storage.Nodes) > 0 {
		nodes := strings.Join(s.Storage.Nodes, " ")
		summary = fmt.Sprintf("listens on %s; nodes %s, groups %v, namespace %s", s.Config.HTTP.Addr, nodes, s.Storage.Groups, s.Storage.Namespace)
	}
	if machines := s.Storage.Cluster; len(machines) > 0 {
		summary += fmt.Sprintf("; cluster of %s (%s), not contacted", cli.Plural(len(machines), "machine"), strings.Join(machines, ", "))
	}
	return summary
}

// configNotes returns lines for "check-config" to print. The lines list the configuration keys that
// have no effect, followed by warnings about the configuration as a whole.
func configNotes(s *config.Settings) (notes []string) {
	for _, key := range s.Ignored {
		notes = append(notes, "ignored: "+key)
	}
	if len(s.Unsupported) > 0 {
		notes = append(notes, "ignored: "+strings.Join(s.Unsupported, ", ")+": only Distribution uses these keys")
	}
	for _, w := range slices.Concat(server.Warnings(s), s.AccessRisks()) {
		notes = append(notes, "warning: "+w)
	}
	if len(s.Storage.Nodes) > 0 && len(s.Storage.Groups) == 1 {
		notes = append(notes, "warning: "+singleGroupWarning)
	}
	return notes
}

// checkStorage checks that the data directory or the Elliptics nodes have the configured groups,
// that all nodes are reachable, and that their marker permits a start. It returns lines that
// describe what it found.
func checkStorage(ctx context.Context, cmd *cobra.Command, s *config.Settings) (found []string, _ error) {
	if s.Storage.Embedded != "" {
		groups, err := node.Groups(s.Storage.Embedded)
		if errors.Is(err, fs.ErrNotExist) || err == nil && len(groups) == 0 {
			return []string{"the data directory is still empty"}, nil
		}
		if err != nil {
			return nil, err
		}
		for _, g := range s.Storage.Groups {
			if !slices.Contains(groups, g) {
				return nil, fmt.Errorf("%s holds groups %v, but not group %d, which storage.elliptics.groups lists", s.Storage.Embedded, groups, g)
			}
		}
		if len(groups) == 1 {
			return []string{"the data directory is initialized, and matches the configuration"}, nil
		}
		return []string{fmt.Sprintf("the data directory holds groups %v", groups)}, nil
	}
	log, err := local.StartToolLog(cmd, s.Config.Log)
	if err != nil {
		return nil, err
	}
	opened, err := backend.Open(ctx, s.Storage, log)
	if err != nil {
		return nil, err
	}
	defer func() { _ = opened.Close() }()
	if err := opened.CheckGroups(ctx); err != nil {
		return nil, err
	}
	var unreachable []string
	for _, r := range opened.Client.Remotes() {
		if r.Connections == 0 {
			unreachable = append(unreachable, r.Address)
		}
	}
	if len(unreachable) > 0 {
		return nil, fmt.Errorf("no connection to %s", strings.Join(unreachable, ", "))
	}
	if err := boot.CheckDefaultGroups(ctx, opened.Client, s); err != nil {
		return nil, err
	}
	// A marker that cannot be read now does not prevent a start.
	if err := exposure.NewRecord(s, opened.Store()).Check(ctx); errors.As(err, new(exposure.Refusal)) {
		return nil, err
	}
	found = []string{fmt.Sprintf("every node is connected, and each group is on one: %v", s.Storage.Groups)}
	for _, p := range groupcheck.OmittedGroups(ctx, opened.Store()) {
		found = append(found, "warning: "+p.Cause+" "+p.Remedy)
	}
	return found, nil
}

// minPartTimeout is the minimum timeout for bucket.CheckPartSize. That check uploads as much data
// as the largest request of a backup, which can take minutes on a slow connection.
const minPartTimeout = 2 * time.Minute

// checkBucket tests the S3 operations that the backup needs on the configured bucket, and returns
// lines that describe the result. It does nothing if no bucket is configured.
func (f *checkConfigFlags) checkBucket(parent context.Context, s *config.Settings) (found []string, err error) {
	b, err := options.Bucket(s)
	if err != nil {
		return nil, err
	}
	if b == nil {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(parent, f.timeout)
	defer cancel()
	snapshots, err := bucket.Check(ctx, b)
	if err == nil {
		ctx, cancel := context.WithTimeout(parent, max(f.timeout, minPartTimeout))
		defer cancel()
		err = bucket.CheckPartSize(ctx, b)
	}
	if err == nil && isEmptySingleServer(s) {
		ctx, cancel := context.WithTimeout(parent, f.timeout)
		defer cancel()
		err = bucket.CheckSetup(ctx, b, s.Config.SetupValue())
	}
	if errors.Is(err, context.DeadlineExceeded) {
		err = fmt.Errorf("%s did not answer in time; check the endpoint and the network, or raise --timeout", b)
	}
	found = []string{fmt.Sprintf("%s allows every operation, and has %s", b, cli.Plural(snapshots, "snapshot"))}
	if s3.KeepsVersions(b.Client) {
		found = append(found, "warning: "+local.VersioningWarning)
	}
	return found, err
}

// isEmptySingleServer reports whether the next start can get its data only from the bucket.
func isEmptySingleServer(s *config.Settings) bool {
	if s.Storage.Embedded == "" || len(s.Storage.Cluster) > 0 {
		return false
	}
	groups, _ := node.Groups(s.Storage.Embedded) // checkStorage has reported any error.
	return len(groups) == 0
}
