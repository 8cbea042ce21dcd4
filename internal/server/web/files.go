package web

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/shell"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/rootfs"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/inspect"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/listings"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// ShownImage names the image that a page is about.
type ShownImage struct {
	Repository string `json:"repository"`
	Tag        string `json:"tag,omitempty"`
	// For an index, the digest of the selected platform.
	Digest    digest.Digest      `json:"digest"`             // for an index, the digest of the selected platform's image
	Platform  string             `json:"platform,omitempty"` // the selected platform of an index
	Platforms []inspect.Platform `json:"platforms,omitempty"`
	Notices   display.Notices    `json:"notices,omitempty"` // says what was cut or could not be read
	Reference string             `json:"-"`
}

func shownImage(t *inspect.Target) ShownImage {
	return ShownImage{
		Repository: t.Repository, Tag: t.Tag, Digest: cmp.Or(t.Shown, t.Digest), Platform: inspect.SelectedName(t.Platforms), Platforms: t.Platforms,
		Notices: t.Notices, Reference: t.Reference(),
	}
}

// FilesPage describes a directory of an image. The totals and the largest files include all
// subdirectories. With a filter, so do the entries, and everything covers only the matching paths.
type FilesPage struct {
	ShownImage
	Location
	Layers []inspect.Layer `json:"layers"`
	Bytes  int64           `json:"bytes"`
	Files  int             `json:"files"` // the number of paths that are not directories
	// One page of the entries, the largest first. A directory has the size of its content.
	Entries     []File       `json:"entries"`
	Largest     []File       `json:"largest"` // the 10 largest files
	Hidden      []HiddenFile `json:"hidden"`  // the 10 largest files that later layers have deleted or replaced
	HiddenBytes int64        `json:"hidden_bytes"`
	HiddenFiles int          `json:"hidden_files"`
	Paging
	Reading
}

// File describes a path in an image. Names have the escapes of a Go string for quotes, backslashes,
// unprintable characters, and invalid UTF-8.
type File struct {
	Path string `json:"path"`
	// file, directory, symlink, character device, block device, or fifo.
	Type string `json:"type"`
	// It is 0 if hard_link is set.
	//
	// See rootfs.File; in a list of entries, a directory has the size of its content.
	Bytes    int64  `json:"bytes"`
	Mode     string `json:"mode"`                // four octal digits
	Owner    string `json:"owner"`               // UID:GID
	Link     string `json:"link,omitempty"`      // the target of a symbolic link
	HardLink string `json:"hard_link,omitempty"` // the name of the same file that has its size
	// The position of the layer that has written the path, from 0.
	Layer int `json:"layer"`
}

// HiddenFile describes a file that a pull transfers, although a later layer has deleted or replaced
// it.
type HiddenFile struct {
	Path     string `json:"path"`
	Bytes    int64  `json:"bytes"`
	Layer    int    `json:"layer"`    // the position of the layer that has the file, from 0
	By       int    `json:"by"`       // the position of the layer that hides it
	Replaced bool   `json:"replaced"` // the final file system has the path
}

// BlockCommand returns the command that blocks a listed file, or "" if its path needs escapes.
func (v *FilesPage) BlockCommand(layer int, path string) string {
	if strings.Contains(path, `\`) {
		return ""
	}
	return fmt.Sprintf("elliptics-registry block add %s@%s --file %s --dry-run", v.Repository, v.Label(layer).Digest, shell.Word(path))
}

// maxLargest limits the lists of the largest files and directories.
const maxLargest = 10

func describeFile(f *rootfs.File) *File {
	if f == nil {
		return nil
	}
	return &File{
		Path: escapePath(f.Path), Type: f.Type.String(), Bytes: f.Size, Mode: fmt.Sprintf("%04o", f.Mode), Owner: fmt.Sprintf("%d:%d", f.UID, f.GID),
		Link: escapePath(f.Link), HardLink: escapePath(f.HardLink), Layer: f.Layer,
	}
}

func (h *Handler) files(r *route.Request) (*route.Page, error) {
	t, err := h.target(r, r.PathValue("reference"), r.Query("platform"))
	if err != nil {
		return nil, err
	}
	v := &FilesPage{ShownImage: shownImage(t)}
	if v.Location, err = requestedLocation(r); err != nil {
		return nil, err
	}
	config, err := h.inspector.ReadConfig(r.Context(), t.Repository, t.Image)
	if err != nil {
		v.Notices.Add("The build commands are missing, because the configuration was not read: %s.", inspect.WhyUnreadable(err))
	}
	v.Layers = inspect.LayersOf(t.Image, &config.Image)
	p := &route.Page{Title: "Files of " + t.Reference(), Section: "repositories", Template: "files.html", View: v}
	return h.showFiles(r, p, &v.Reading, []*inspect.Target{t}, func(merged *listings.Merged) error {
		if err := v.resolve(merged.Images); err != nil {
			return err
		}
		fs := merged.Images[0]
		noteDepartures(&v.Notices, t.Reference(), fs)
		v.addFiles(r, fs)
		v.addHidden(fs)
		return nil
	})
}

func (v *FilesPage) addFiles(r *route.Request, fs *rootfs.FS) {
	// A directory can have a million entries, so these rows are small and quick to sort.
	type row struct {
		size  int64
		index int // in below, which is sorted by path
	}
	var rows []row
	var largest []rootfs.File
	below := fs.Below(v.directory)
	for i, f := range below {
		if !v.selects(f.Path) {
			continue
		}
		if f.Type != rootfs.Directory {
			v.Files++
			v.Bytes += f.Size
			largest = keepLargest(largest, f, func(f rootfs.File) int64 { return f.Size })
		}
		switch {
		case v.Search == "" && v.child(f.Path) != f.Path:
		case f.Type == rootfs.Directory:
			rows = append(rows, row{fs.SizeBelow(f.Path + "/"), i})
		default:
			rows = append(rows, row{f.Size, i})
		}
	}
	slices.SortFunc(rows, func(a, b row) int { return cmp.Or(cmp.Compare(b.size, a.size), a.index-b.index) })
	rows, v.Paging = pageOf(r, rows)
	v.Entries = make([]File, len(rows))
	for i, row := range rows {
		v.Entries[i] = *describeFile(&below[row.index])
		v.Entries[i].Bytes = row.size
	}
	v.Largest = describeFiles(largest)
}

func describeFiles(list []rootfs.File) []File {
	described := make([]File, len(list))
	for i := range list {
		described[i] = *describeFile(&list[i])
	}
	return described
}

func (v *FilesPage) addHidden(fs *rootfs.FS) {
	rank := func(h rootfs.Hidden) int64 {
		if v.Search != "" {
			return h.Size + 1 // A filter also finds empty files.
		}
		return h.Size
	}
	var largest []rootfs.Hidden
	for _, h := range fs.Hidden {
		if v.selects(h.Path) {
			v.HiddenFiles++
			v.HiddenBytes += h.Size
			largest = keepLargest(largest, h, rank)
		}
	}
	v.Hidden = make([]HiddenFile, len(largest))
	for i, h := range largest {
		v.Hidden[i] = HiddenFile{Path: escapePath(h.Path), Bytes: h.Size, Layer: h.Layer, By: h.By, Replaced: fs.Find(h.Path) != nil}
	}
}

// keepLargest adds an item to a list of the maxLargest largest items, unless it is empty.
func keepLargest[T any](list []T, item T, size func(T) int64) []T {
	at := len(list)
	for at > 0 && size(list[at-1]) < size(item) {
		at--
	}
	if at == maxLargest || size(item) == 0 {
		return list
	}
	return slices.Insert(list[:min(len(list), maxLargest-1)], at, item)
}

// pageOf returns the rows on the requested page of a list.
func pageOf[T any](r *route.Request, all []T) ([]T, Paging) {
	rows := r.Rows(pageSize, 10*pageSize)
	first := r.PageIndex() * rows
	return all[min(first, len(all)):min(first+rows, len(all))], pages(r.URL.Query(), first, len(all), rows)
}

// layerLabel is a layer with its position, counted from 1.
type layerLabel struct {
	inspect.Layer
	Number int
}

// Label returns the layer with an index.
func (v *FilesPage) Label(i int) layerLabel { return layerLabel{v.Layers[i], i + 1} }
