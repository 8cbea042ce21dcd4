package web

import (
	"reflect"
	"testing"

	"github.com/elliptics-registry/elliptics-registry/internal/config/stabletest"
)

// Scripts that read the JSON of pages keep working: no field goes, and none changes
// its type.
func TestDocumentsStay(t *testing.T) {
	var lines []string
	for path, view := range map[string]any{
		"/ui/": Repositories{}, "/ui/repository": RepositoryPage{}, "/ui/image": Image{}, "/ui/deleted": Deleted{}, "/ui/space": SpacePage{},
		"/ui/cluster": Cluster{}, "/ui/access": Access{}, "/ui/delete": Deletion{}, "/ui/login": Login{}, "/ui/undelete": Move{}, "/ui/packages": Packages{}, "/ui/compare": Comparison{},
		"/ui/free": FreePlan{}, "POST /ui/free": Freed{}, "an error": Problem{}, "something deleted": Gone{},
	} {
		for _, f := range stabletest.Fields(reflect.TypeOf(view)) {
			lines = append(lines, path+": "+f)
		}
	}
	stabletest.Check(t, "pages", lines)
}
