package web

import (
	"maps"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/rootfs"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/inspect"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/listings"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// FileComparison describes the paths below a directory that differ between two images. The counts
// include directories. The sum of growth and hidden_growth is the difference in unpacked size.
type FileComparison struct {
	ComparedPair
	Location
	Added       int               `json:"added"`
	Removed     int               `json:"removed"`
	Changed     int               `json:"changed"`
	Growth      int64             `json:"growth"`            // the difference in bytes between the final file systems, which is negative if the second is smaller
	Directories []DirectoryChange `json:"directories"`       // the 10 subdirectories with the largest differences
	Changes     []FileChange      `json:"changes"`           // one page of the changes, the largest difference first
	Notices     display.Notices   `json:"notices,omitempty"` // says what was cut or could not be read

	HiddenGrowth  int64          `json:"hidden_growth"`  // the difference in the bytes that later layers have deleted or replaced
	HiddenChanged int            `json:"hidden_changed"` // the number of paths whose deleted or replaced content differs
	Hidden        []HiddenChange `json:"hidden"`         // one page of those paths, the largest difference first
	Paging
	Reading
}

// DirectoryChange describes the difference in size of everything below a directory.
type DirectoryChange struct {
	Path         string `json:"path"`
	Growth       int64  `json:"growth"`
	HiddenGrowth int64  `json:"hidden_growth"` // the difference in the bytes that later layers have deleted or replaced
}

// HiddenChange describes a path whose deleted or replaced content differs between two images. The
// sizes include all such versions of the path.
type HiddenChange struct {
	Path      string `json:"path"`
	Growth    int64  `json:"growth"`
	FromBytes int64  `json:"from_bytes"`
	ToBytes   int64  `json:"to_bytes"`
}

// FileChange describes a path that was added (without from), removed (without to), or changed.
type FileChange struct {
	Path    string   `json:"path"`
	Growth  int64    `json:"growth"`
	Aspects []string `json:"aspects,omitempty"` // what has changed: type, or any of content, link, mode, owner, and capabilities
	From    *File    `json:"from,omitempty"`
	To      *File    `json:"to,omitempty"`
}

func (h *Handler) compareFiles(r *route.Request) (*route.Page, error) {
	from, to, err := h.comparedTargets(r)
	if err != nil {
		return nil, err
	}
	v := &FileComparison{ComparedPair: h.comparedPair(r, from, to), Directories: []DirectoryChange{}, Changes: []FileChange{}, Hidden: []HiddenChange{}}
	v.Notices = comparisonNotices(from, to)
	if v.Location, err = requestedLocation(r); err != nil {
		return nil, err
	}
	p := &route.Page{Title: "Compare the files of " + from.Reference() + " and " + to.Reference(), Section: "repositories", Template: "compare_files.html", View: v}
	return h.showFiles(r, p, &v.Reading, []*inspect.Target{from, to}, func(merged *listings.Merged) error {
		if err := v.resolve(merged.Images); err != nil {
			return err
		}
		noteDepartures(&v.Notices, from.Reference(), merged.Images[0])
		noteDepartures(&v.Notices, to.Reference(), merged.Images[1])
		directories := make(directoryChanges)
		v.Paging = v.addChanges(r, merged.Comparison.Changes, directories)
		if paging := v.addHidden(r, merged.Comparison.Hidden, directories); paging.Pages > v.Pages {
			v.Paging = paging
		}
		for _, name := range slices.Sorted(maps.Keys(directories)) {
			v.Directories = keepLargest(v.Directories, *directories[name], func(d DirectoryChange) int64 { return abs(d.Growth) + abs(d.HiddenGrowth) })
		}
		return nil
	})
}

// directoryChanges holds the totals of subdirectories, by their paths.
type directoryChanges map[string]*DirectoryChange

func (d directoryChanges) at(name string) *DirectoryChange {
	if d[name] == nil {
		d[name] = &DirectoryChange{Path: escapePath(name)}
	}
	return d[name]
}

func (v *FileComparison) addChanges(r *route.Request, all []rootfs.Change, directories directoryChanges) Paging {
	var selected []*rootfs.Change
	for i, c := range all {
		if !v.selects(c.Path()) {
			continue
		}
		selected = append(selected, &all[i])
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
			directories.at(child).Growth += c.Growth()
		}
	}
	selected, paging := pageOf(r, selected)
	for _, c := range selected {
		v.Changes = append(v.Changes, FileChange{Path: escapePath(c.Path()), Growth: c.Growth(), Aspects: c.Aspects(), From: describeFile(c.From), To: describeFile(c.To)})
	}
	return paging
}

func (v *FileComparison) addHidden(r *route.Request, all []rootfs.HiddenChange, directories directoryChanges) Paging {
	var selected []*rootfs.HiddenChange
	for i, c := range all {
		if !v.selects(c.Path) {
			continue
		}
		selected = append(selected, &all[i])
		v.HiddenChanged++
		v.HiddenGrowth += c.Growth()
		if child := v.child(c.Path); child != c.Path {
			directories.at(child).HiddenGrowth += c.Growth()
		}
	}
	selected, paging := pageOf(r, selected)
	for _, c := range selected {
		v.Hidden = append(v.Hidden, HiddenChange{Path: escapePath(c.Path), Growth: c.Growth(), FromBytes: c.From, ToBytes: c.To})
	}
	return paging
}

// Total returns the difference in unpacked size.
func (v *FileComparison) Total() int64 { return v.Growth + v.HiddenGrowth }

// HiddenComesFirst reports whether the hidden files explain more of the difference than the others.
func (v *FileComparison) HiddenComesFirst() bool { return abs(v.HiddenGrowth) > abs(v.Growth) }

// Total returns the difference in unpacked size.
func (d DirectoryChange) Total() int64 { return d.Growth + d.HiddenGrowth }

func abs(n int64) int64 { return max(n, -n) }
