package web

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/rootfs"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/inspect"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// FileComparison describes the paths below a directory that differ between two images. The counts
// include directories.
type FileComparison struct {
	ComparedPair
	Location
	Added       int               `json:"added"`
	Removed     int               `json:"removed"`
	Changed     int               `json:"changed"`
	Growth      int64             `json:"growth"`            // the difference in bytes, which is negative if the second image is smaller
	Directories []DirectoryChange `json:"directories"`       // the 10 subdirectories with the largest differences
	Changes     []FileChange      `json:"changes"`           // one page of the changes, the largest difference first
	Notices     display.Notices   `json:"notices,omitempty"` // says what was cut or could not be read
	Paging
	Reading
}

// DirectoryChange describes the difference in size of everything below a directory.
type DirectoryChange struct {
	Path   string `json:"path"`
	Growth int64  `json:"growth"`
}

// FileChange describes a path that was added (without from), removed (without to), or changed.
type FileChange struct {
	Path    string   `json:"path"`
	Growth  int64    `json:"growth"`
	Aspects []string `json:"aspects,omitempty"` // what has changed: type, or any of content, link, mode, and owner
	From    *File    `json:"from,omitempty"`
	To      *File    `json:"to,omitempty"`
}

func (h *Handler) compareFiles(r *route.Request) (*route.Page, error) {
	from, to, err := h.comparedTargets(r)
	if err != nil {
		return nil, err
	}
	v := &FileComparison{ComparedPair: h.comparedPair(r, from, to), Directories: []DirectoryChange{}, Changes: []FileChange{}}
	v.Notices = comparisonNotices(from, to)
	if v.Location, err = requestedLocation(r); err != nil {
		return nil, err
	}
	p := &route.Page{Title: "Compare the files of " + from.Reference() + " and " + to.Reference(), Section: "repositories", Template: "compare_files.html", View: v}
	return h.showFiles(r, p, &v.Reading, []*inspect.Target{from, to}, func(merged []*rootfs.FS) error {
		changes := rootfs.Compare(merged[0].Below(v.directory), merged[1].Below(v.directory))
		v.addTotals(changes)
		slices.SortFunc(changes, func(a, b rootfs.Change) int {
			return cmp.Or(cmp.Compare(abs(b.Growth()), abs(a.Growth())), strings.Compare(a.Path(), b.Path()))
		})
		changes, v.Paging = pageOf(r, changes)
		for _, c := range changes {
			v.Changes = append(v.Changes, FileChange{Path: escapePath(c.Path()), Growth: c.Growth(), Aspects: c.Aspects(), From: describeFile(c.From), To: describeFile(c.To)})
		}
		return v.check(merged)
	})
}

func (v *FileComparison) addTotals(changes []rootfs.Change) {
	directories := make(map[string]int64)
	for _, c := range changes {
		switch {
		case c.From == nil:
			v.Added++
		case c.To == nil:
			v.Removed++
		default:
			v.Changed++
		}
		v.Growth += c.Growth()
		if child := v.child(c.Path()); child != c.Path() {
			directories[child] += c.Growth()
		}
	}
	for _, name := range slices.Sorted(maps.Keys(directories)) {
		v.Directories = keepLargest(v.Directories, DirectoryChange{escapePath(name), directories[name]}, func(d DirectoryChange) int64 { return abs(d.Growth) })
	}
}

func abs(n int64) int64 { return max(n, -n) }
