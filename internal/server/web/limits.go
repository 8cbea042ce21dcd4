package web

import (
	"strings"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/adminapi"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// maxRows limits the number of rows in each list on a page.
const maxRows = 1000

// readers holds the semaphores that limit concurrent requests. To rule out deadlocks, a goroutine
// must acquire them in the order of the fields.
type readers struct {
	imagePages, sbomPages, searches *semaphore.Weighted
	filePages                       *semaphore.Weighted // limits the requests that wait for layers
	untaggedLists, cleanups         *semaphore.Weighted // limit the requests that hold all manifests of a repository
	auditDownloads                  *semaphore.Weighted
	trail                           *semaphore.Weighted // limits the searches of the audit trail
	reportBytes                     *semaphore.Weighted // limits the bytes of reports of running images in memory
}

func newReaders() readers {
	return readers{
		imagePages: semaphore.NewWeighted(16), sbomPages: semaphore.NewWeighted(4), searches: semaphore.NewWeighted(8),
		filePages: semaphore.NewWeighted(32), untaggedLists: semaphore.NewWeighted(2), cleanups: semaphore.NewWeighted(2), reportBytes: semaphore.NewWeighted(2 * maxReportBytes),
		auditDownloads: semaphore.NewWeighted(maxAuditDownloads), trail: semaphore.NewWeighted(4),
	}
}

// searchWords splits a query into words. It limits the number of words, because each word is
// compared with every row.
func searchWords(query string) ([]string, error) {
	const maxWords = 20
	words := strings.Fields(strings.ToLower(query))
	if len(words) > maxWords {
		return nil, route.InField("q", route.BadRequest("A search can have at most %d words.", maxWords))
	}
	return words, nil
}

const regularBody = 1 << 20

var (
	deleterBody = route.BodyRule{Limit: regularBody, Permitted: route.HasPermission(access.Delete), Needs: "the delete permission"}
	adminBody   = route.BodyRule{Limit: regularBody, Permitted: func(v *access.Viewer) bool { return v.Admin }, Needs: "the admin permission"}
	userBody    = route.BodyRule{Limit: regularBody, Permitted: func(v *access.Viewer) bool { return v.Name != "" }, Needs: "a login"}
)

// bodyRules holds the rules by ServeMux pattern. Other routes accept only route.SmallBody.
var bodyRules = map[string]route.BodyRule{
	adminapi.StoreScanRoute:    {Limit: scan.MaxBytes, Permitted: route.HasPermission(access.Scan), Needs: "the scan permission"},
	reportRoute:                {Limit: maxReportBytes, Permitted: route.HasPermission(access.Report), Needs: "the report permission"},
	"POST /ui/running/confirm": adminBody,
	"POST /ui/running/remove":  adminBody,
	"POST /ui/plan":            adminBody,
	"POST /ui/delete":          deleterBody,
	"POST /ui/undelete":        deleterBody,
	"POST /ui/commands/rm":     deleterBody,
	"POST /ui/free":            deleterBody,
	"POST /ui/teams/plan":      adminBody,
	"POST /ui/tokens/create":   userBody,
	"POST /ui/tokens/revoke":   userBody,
}

// listWait is how long a request from a browser waits for a list that is slow to compute. After
// that, the page is sent without the new list, and reloads itself until the list is ready.
const listWait = 250 * time.Millisecond

// maxWait returns how long a page waits for a value that is slow to compute. A browser waits only
// for the given duration, because it can reload the page. A JSON client waits as long as possible,
// because a script would mistake a result that is not ready for one that is empty.
func maxWait(r *route.Request, browser time.Duration) time.Duration {
	if r.WantsJSON() {
		return route.Timeout
	}
	return browser
}
