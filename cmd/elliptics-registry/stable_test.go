package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/apiclient"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/blockadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/export"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/fsck"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/importv1"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/mirroradmin"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/probe"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/scanner"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/restore"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/accesscmd"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/backupcmd"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/ellipticscmd"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/imagecmd"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/mirrorcmd"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/rootcmd"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/storagecmd"
	"github.com/elliptics-registry/elliptics-registry/internal/images/exceptions"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/follow"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/importer"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/logins"
	"github.com/elliptics-registry/elliptics-registry/internal/server/plan"
	"github.com/elliptics-registry/elliptics-registry/internal/server/ready"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/stabletest"
)

// Flags shared by all commands are listed once.
func TestCommandsAreStable(t *testing.T) {
	root := rootcmd.New()
	var lines []string
	flags := func(name string) func(f *pflag.Flag) {
		return func(f *pflag.Flag) {
			line := fmt.Sprintf("%s --%s %s %q", name, f.Name, f.Value.Type(), f.Value.String())
			if f.Shorthand != "" {
				line += " -" + f.Shorthand
			}
			if f.NoOptDefVal != "" && f.Value.Type() != "bool" {
				line += fmt.Sprintf(" (%q without a value)", f.NoOptDefVal)
			}
			lines = append(lines, line)
		}
	}
	root.PersistentFlags().VisitAll(flags("*"))
	clitest.EachCommand(root, func(cmd *cobra.Command, name string) {
		lines = append(lines, name)
		for _, alias := range cmd.Aliases {
			lines = append(lines, name+" = "+alias)
		}
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			if root.PersistentFlags().Lookup(f.Name) != f {
				flags(name)(f)
			}
		})
	})
	stabletest.Check(t, "commands", lines)
}

// jsonDocuments lists the JSON document that each command prints, and the arguments that produce
// it.
var jsonDocuments = map[string]struct {
	args string
	is   any
}{
	"bucket claim":                   {"", bucket.Status{}}, // the tests in bucket_test.go run this command and the next five
	"bucket drop":                    {"", backupcmd.DropReport{}},
	"bucket snapshots":               {"", backupcmd.SnapshotList{}},
	"bucket status":                  {"", bucket.Status{}},
	"bucket sync":                    {"", bucket.Status{}},
	"restore":                        {"", restore.Report{}},
	"cluster status":                 {"", cluster.Status{}},
	"check-access":                   {"check-access anna shop/app", accesscmd.Permission{}},
	"check-config":                   {"", plan.Plan{}}, // TestPlan runs it
	"du":                             {"du", imageadmin.SpaceReport{}},
	"exception add":                  {"", exceptions.Exception{}}, // TestExceptionCommands runs these three
	"exception list":                 {"", exceptions.ExceptionList{}},
	"exception withdraw":             {"", exceptions.Exception{}},
	"fsck":                           {"fsck", fsck.Report{}},
	"garbage-collect":                {"garbage-collect", storagecmd.CollectReport{}},
	"garbage-collect (Distribution)": {"", storagecmd.DistributionCollectReport{}}, // TestCollectionInDistributionsLayout runs it
	"health":                         {"health", ready.Condition{}},
	"history":                        {"history shop/app:1.0", imageadmin.HistoryEntry{}},
	"ls":                             {"ls shop/app", imageadmin.ImageList{}},
	"rm":                             {"rm shop/other:1.0", imageadmin.ImageRemoval{}},
	"copy":                           {"", imagecmd.CopyReport{}}, // TestCopyRepository runs it
	"ls --deleted":                   {"ls --deleted", imageadmin.DeletionList{}},
	"ls --untagged":                  {"ls shop/app --untagged", imagecmd.UntaggedList{}},
	"rm --untagged":                  {"rm shop/app --untagged", imagecmd.CleanupReport{}},
	"rm --free":                      {"", imagecmd.FreeReport{}}, // TestDailyCommandsAreTheSameByURL runs it
	"export":                         {"export FILE-images", export.ExportReport{}},
	"import":                         {"", importer.Report{}}, // TestImport runs it
	"import --logins-only":           {"", logins.Report{}},   // TestImportOfLogins runs it
	"import-v1":                      {"", importv1.Report{}}, // TestImportV1 runs it
	"merge":                          {"merge --dry-run", fsck.MergeReport{}},
	"block add":                      {"", blockadmin.Plan{}},
	"block rm":                       {"", blockadmin.Lifted{}},
	"block list":                     {"block list", blockadmin.List{}},
	"mirror block":                   {"", mirroradmin.BlockResult{}}, // TestMirror runs this command and the next two
	"follow acknowledge":             {"", mirrorcmd.FollowChangeReport{}},
	"follow unacknowledge":           {"", mirrorcmd.FollowChangeReport{}},
	"follow compare":                 {"", follow.Diff{}},
	"follow confirm":                 {"", mirrorcmd.FollowChangeReport{}},
	"follow failback":                {"", mirrorcmd.FollowChangeReport{}},
	"follow promote":                 {"", mirrorcmd.FollowChangeReport{}},
	"follow resume":                  {"", mirrorcmd.FollowChangeReport{}},
	"follow status":                  {"", mirrorcmd.FollowStatusReport{}},
	"mirror pull":                    {"", mirrorcmd.MirrorPullReport{}},
	"mirror release":                 {"", mirroradmin.ReleasedImage{}},
	"mirror waiting":                 {"", mirroradmin.WaitingList{}},
	"mirror unblock":                 {"", mirroradmin.BlockEntry{}},
	"mirror blocked":                 {"mirror blocked", mirroradmin.BlockList{}},
	"probe":                          {"", probe.Report{}}, // TestProbe runs it
	"purge":                          {"purge --yes shop/app@DIGEST", backupcmd.PurgeReport{}},
	"purge --blocked":                {"", backupcmd.BlockedPurgeReport{}}, // TestPurgeOfABlock runs it
	"repository rm":                  {"repository rm shop/old", imageadmin.RepositoryRemoval{}},
	"running confirm":                {"", running.Release{}}, // TestRunningImages runs these four
	"running list":                   {"", running.EnvironmentList{}},
	"running report":                 {"", running.Receipt{}},
	"running rm":                     {"", running.Release{}},
	"scan":                           {"", scanner.Outcome{}}, // the end-to-end tests run this command and the next
	"search":                         {"", search.Results{}},
	"status":                         {"", problem.Status{}}, // TestStatus runs it
	"repair":                         {"repair", fsck.Report{}},
	"scrub":                          {"scrub", fsck.Report{}},
	"token create":                   {"token create --for robot:ci --actions pull --expires 1d", ops.NewToken{}},
	"token list":                     {"token list", accesscmd.TokenList{}},
	"token rotate":                   {"", ops.NewToken{}},       // TestTokenRotate runs it
	"user invite":                    {"", ops.Invitation{}},     // TestAccountCommands runs it
	"user list":                      {"", accesscmd.UserList{}}, // TestTeamCommands runs it, and the following ones
	"team list":                      {"", apiclient.TeamList{}},
	"team apply":                     {"", accesscmd.AppliedTeams{}},
	"team create":                    {"", ops.ChangedTeam{}},
	"team add":                       {"", ops.ChangedTeam{}},
	"team rm-member":                 {"", ops.ChangedTeam{}},
	"team rm":                        {"", ops.ChangedTeam{}},
	"team immutable list":            {"", ops.TeamImmutable{}},
	"team immutable add":             {"", accesscmd.ImmutableChange{}},
	"team immutable rm":              {"", ops.TeamImmutable{}},
	"team webhook list":              {"", ops.TeamWebhooks{}},
	"team webhook add":               {"", ops.NewWebhook{}},
	"team webhook test":              {"", ops.Delivery{}},
	"team webhook rm":                {"", ops.TeamWebhooks{}},
	"team retention list":            {"", ops.TeamRetention{}},
	"team retention set":             {"", accesscmd.RetentionChange{}},
	"team retention rm":              {"", accesscmd.RetentionChange{}},
	"token revoke":                   {"token revoke TOKEN", accesscmd.TokenEntry{}},
	"undelete":                       {"undelete shop/gone@DELETED", imageadmin.Restoration{}},
	"elliptics backends":             {"elliptics backends", ellipticscmd.BackendDocument{}},
	"elliptics backends defrag":      {"", ellipticscmd.BackendDocument{}}, // not run, like the next commands: it changes the store
	"elliptics backends disable":     {"", ellipticscmd.BackendDocument{}},
	"elliptics backends enable":      {"", ellipticscmd.BackendDocument{}},
	"elliptics backends read-only":   {"", ellipticscmd.BackendDocument{}},
	"elliptics backends stop-defrag": {"", ellipticscmd.BackendDocument{}},
	"elliptics backends writable":    {"", ellipticscmd.BackendDocument{}},
	"elliptics iterate":              {"elliptics iterate --with-data", ellipticscmd.EntryDocument{}},
	"elliptics lookup":               {"elliptics lookup greeting --checksum", ellipticscmd.ResultDocument{}},
	"elliptics read":                 {"elliptics read greeting", ellipticscmd.RecordDocument{}},
	"elliptics remove":               {"elliptics remove greeting", ellipticscmd.RemovedDocument{}},
	"elliptics routes":               {"elliptics routes", ellipticscmd.RouteDocument{}},
	"elliptics routes KEY":           {"elliptics routes greeting", ellipticscmd.OwnerDocument{}},
	"elliptics stat":                 {"elliptics stat", ellipticscmd.StatDocument{}},
	"elliptics write":                {"elliptics write greeting FILE", ellipticscmd.ResultDocument{}},
}

func TestJSONIsStable(t *testing.T) {
	clitest.EachCommand(rootcmd.New(), func(cmd *cobra.Command, name string) {
		if cmd.Runnable() && cmd.RunE != nil && (cmd.Flag("json") != nil) && name != "elliptics" {
			require.Contains(t, jsonDocuments, name, "%s prints JSON: say here of which type", name)
		}
	})
	var lines []string
	for name, d := range jsonDocuments {
		for _, f := range stabletest.Fields(reflect.TypeOf(d.is)) {
			lines = append(lines, name+": "+f)
		}
	}
	stabletest.Check(t, "json", lines)
}

// The JSON that commands print matches the types that TestJSONIsStable checks.
func TestDocuments(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	var secret, gone v1.Descriptor
	dir := clitest.Serving(t, func(p *clitest.Pusher) {
		p.Image("shop/app", "1.0", "anna", "the app", nil)
		secret = p.Blob("shop/app", "a password")
		p.Image("shop/old", "1.0", "anna", "an old app", nil)
		p.Image("shop/other", "1.0", "anna", "another app", nil)
		gone = p.Image("shop/gone", "1.0", "anna", "a deleted app", nil)
		p.Delete("shop/gone", gone, "anna")
	})
	filetest.Write(t, filepath.Join(dir, "greeting"), "hello")
	var token ops.NewToken
	run := func(args string) []byte {
		args = strings.NewReplacer("TOKEN", token.Secret, "FILE", filepath.Join(dir, "greeting"), "DIGEST", string(secret.Digest), "DELETED", string(gone.Digest)).Replace(args)
		r := clitest.RunIn(t, dir, append(strings.Fields(args), "--json")...)
		require.Zero(t, r.Status, "%s: %s", args, r.ErrOut)
		return []byte(r.Out)
	}
	run("elliptics write greeting FILE")
	require.NoError(t, json.Unmarshal(run("token create --for robot:old --actions pull"), &token))
	for name, d := range jsonDocuments {
		if d.args == "" || name == "elliptics remove" {
			continue
		}
		out := json.NewDecoder(bytes.NewReader(run(d.args)))
		out.DisallowUnknownFields()
		n := 0
		for ; ; n++ {
			into := reflect.New(reflect.TypeOf(d.is))
			if name == "history" || name == "check-access" {
				into = reflect.New(reflect.SliceOf(reflect.TypeOf(d.is)))
			}
			err := out.Decode(into.Interface())
			if errors.Is(err, io.EOF) {
				break
			}
			require.NoError(t, err, name)
		}
		require.NotZero(t, n, name)
	}
}
