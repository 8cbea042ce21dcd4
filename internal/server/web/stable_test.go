package web

import (
	"reflect"
	"testing"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/blockadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/mirroradmin"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/images/exceptions"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/server/plan"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/inspect"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/scanwait"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/stabletest"
)

// documentTypes are the types of all JSON responses.
var documentTypes = map[string]any{
	"/ui/": Repositories{}, "/ui/repository": RepositoryPage{}, "/ui/image": Image{}, "/ui/deleted": Deleted{}, "/ui/space": SpacePage{},
	"/ui/cluster": Cluster{}, "/ui/access": Access{}, "/ui/delete": Deletion{}, "/ui/login": Login{}, "/ui/undelete": Move{}, "/ui/packages": Packages{}, "/ui/compare": Comparison{},
	"/ui/search": SearchPage{}, "/ui/findings": FindingsPage{}, "/ui/scans": search.DueImages{}, "/ui/scans/urgent": scanwait.UrgentImages{}, "POST /ui/scans": inspect.ScanStatus{},
	"/ui/free": FreePlan{}, "POST /ui/free": Freed{}, "an error": route.Problem{}, "something deleted": Gone{},
	"/ui/status":              problem.Status{},
	"POST /ui/plan":           plan.Plan{},
	"/ui/vulnerabilities":     VulnerabilitiesPage{},
	"/ui/exceptions":          exceptions.ExceptionList{},
	"POST /ui/exceptions/add": exceptions.Exception{},
	"/ui/refusals":            Refusals{},
	"/ui/waiting":             WaitingImages{},
	"POST /ui/delete":         DeleteResult{}, "POST /ui/undelete": RestoreResult{}, "POST /ui/tokens/create": ops.NewToken{}, "POST /ui/tokens/revoke": ops.RevokedToken{}, "POST /ui/login": Session{},

	"POST /ui/accounts/invite": ops.Invitation{}, "POST /ui/accounts/remove": ops.ChangedAccount{}, "/ui/invitation": PasswordForm{},

	"/ui/teams": TeamList{}, "/ui/team": TeamPage{}, "POST /ui/teams/add": ops.ChangedTeam{}, "/ui/people": People{}, "/ui/commands/check-access": ops.AccessCheck{},

	"/ui/team/members": TeamMembers{}, "/ui/team/retention": ops.TeamRetention{}, "POST /ui/teams/retention/preview": ops.RetentionPreview{},

	"/ui/copy": CopySelection{}, "POST /ui/copy": ops.Copied{}, "/ui/commands/deleted": imageadmin.DeletionList{},

	"/ui/team/immutable": ops.TeamImmutable{}, "POST /ui/teams/immutable/preview": ops.ImmutablePreview{},

	"/ui/team/webhooks": ops.TeamWebhooks{}, "POST /ui/teams/webhooks/add": ops.NewWebhook{},

	"/ui/team/activity": TeamActivity{}, "/ui/pulled": PulledBy{}, "POST /ui/teams/plan": ops.TeamPlan{},

	"/ui/untagged": UntaggedPage{}, "POST /ui/untagged/delete": CleanupResult{},

	"/ui/running": EnvironmentList{}, "POST /ui/running/report": running.Receipt{}, "POST /ui/running/confirm": running.Release{},

	"/ui/commands/name": imageadmin.ResolvedName{}, "/ui/commands/ls": imageadmin.ListPage{}, "/ui/commands/history": imageadmin.History{},
	"/ui/commands/du": imageadmin.SpaceReport{}, "POST /ui/commands/rm": imageadmin.Removals{}, "POST /ui/commands/free": imageadmin.FreedQuota{},
	"POST /ui/commands/repository-rm": imageadmin.RemovedRepository{}, "POST /ui/commands/undelete": imageadmin.Restoration{}, "POST /ui/dismiss": ops.Dismissal{},

	"/ui/cache": CachePage{},

	"/ui/files": FilesPage{}, "/ui/compare/files": FileComparison{}, "/ui/derived": DerivedPage{}, "/ui/used": UsedPage{},

	"/ui/block": blockadmin.Plan{}, "POST /ui/block/add": blockadmin.Plan{}, "POST /ui/block/rm": blockadmin.Lifted{},
	"/ui/blocked": BlockedImages{}, "POST /ui/mirror/block": mirroradmin.BlockResult{}, "POST /ui/mirror/unblock": mirroradmin.BlockEntry{}, "POST /ui/mirror/release": mirroradmin.ReleasedImage{},
}

func TestJSONIsStable(t *testing.T) {
	var lines []string
	for path, view := range documentTypes {
		for _, f := range stabletest.Fields(reflect.TypeOf(view)) {
			lines = append(lines, path+": "+f)
		}
	}
	stabletest.Check(t, "pages", lines)
}
