package rootfs

import (
	"context"
	"path"
	"slices"
	"strings"
)

// File is a path in an image's file system, which may also be a directory.
type File struct {
	*Entry
	Path  string
	Layer int // the index of the layer that has written the path
	// Size is 0 for all names of a file except the oldest, so that sizes can be added up. The other
	// names have the oldest name in HardLink.
	Size     int64
	HardLink string
}

// Hidden is content that a pull transfers, although a later entry has deleted or replaced it.
type Hidden struct {
	Path      string
	Size      int64
	Layer, By int // the indexes of the layers that have written and hidden the content
}

// FS is the file system that results from an image's layers.
type FS struct {
	Files  []File // sorted by path, without the root directory
	Hidden []Hidden
}

const (
	whiteoutPrefix = ".wh."
	opaqueWhiteout = ".wh..wh..opq"
)

// impliedDirectory describes a directory that has content, but no entry.
var impliedDirectory = &Entry{Type: Directory, Mode: 0o755}

// inode is the content that the hard links of a file share.
type inode struct {
	*Entry
	layer, links int32
	oldestName   *node // set by tree.list
}

type node struct {
	path     string
	inode    *inode  // nil once the node is removed
	children []*node // may include removed nodes
	layer    int
}

type childKey struct {
	parent *node
	name   string
}

// tree is a file system under construction. It has a single map, because a map for each directory
// would take several times the memory.
type tree struct {
	root   *node
	byName map[childKey]*node
	nodes  []*node // in the order of creation, including removed nodes
	recent *node   // the last result of makeDirectories, because archives list siblings together
	hidden []Hidden
	layer  int // the index of the layer that is being applied
}

// Merge applies layers, beginning with the lowest. Directories without an entry count toward the
// limit of entries.
func Merge(ctx context.Context, layers []Layer, limits Limits) (*FS, error) {
	t := &tree{root: new(node), byName: make(map[childKey]*node)}
	for i, layer := range layers {
		t.layer = i
		// Whiteouts go first, because they affect only lower layers, wherever the archive has them.
		for _, apply := range []func(*Entry) error{t.applyWhiteout, t.add} {
			for j := range layer {
				if err := yield(ctx); err != nil {
					return nil, err
				}
				if err := apply(&layer[j]); err != nil {
					return nil, err
				}
				if err := limits.Check(Usage{Entries: int64(len(t.nodes))}); err != nil {
					return nil, err
				}
			}
		}
	}
	return t.list(), nil
}

func (t *tree) applyWhiteout(e *Entry) error {
	directory, name := path.Split(e.path)
	deleted, isWhiteout := strings.CutPrefix(name, whiteoutPrefix)
	if !isWhiteout {
		return nil
	}
	switch parent := t.find(directory); {
	case parent == nil:
	case name == opaqueWhiteout:
		t.removeChildren(parent)
	default:
		t.remove(t.child(parent, deleted))
	}
	return nil
}

func (t *tree) add(e *Entry) error {
	directory, name := path.Split(e.path)
	if name == "" || strings.HasPrefix(name, whiteoutPrefix) {
		return nil
	}
	content := t.newInode(e)
	if e.Type == hardLink {
		target := t.find(e.Link)
		if target == nil || target == t.root || target.inode.Type == Directory {
			return refuse("the hard link %.200q points to no file", e.path)
		}
		content = target.inode
	}
	// The new link counts first, because it may replace the file's only other name.
	content.links++
	parent := t.makeDirectories(directory)
	if old := t.child(parent, name); old.isDirectory() && e.Type == Directory {
		old.inode = content
		old.layer = t.layer
		return nil
	}
	t.create(parent, e.path, content)
	return nil
}

func (t *tree) newInode(e *Entry) *inode { return &inode{Entry: e, layer: int32(t.layer)} }

func (n *node) isDirectory() bool { return n != nil && n.inode.Type == Directory }

// child returns nil if the directory has no such name.
func (t *tree) child(parent *node, name string) *node {
	if n := t.byName[childKey{parent, name}]; n != nil && n.inode != nil {
		return n
	}
	return nil
}

// find returns the node with a path, or nil. Like overlayfs, it follows no symbolic links.
func (t *tree) find(name string) *node {
	n := t.root
	for part := range strings.FieldsFuncSeq(name, isSlash) {
		n = t.child(n, part)
	}
	return n
}

func isSlash(c rune) bool { return c == '/' }

// makeDirectories returns the directory with a path, and replaces any file that is in its way.
func (t *tree) makeDirectories(directory string) *node {
	if n := t.recent; n != nil && n.inode != nil && n.path == strings.TrimSuffix(directory, "/") {
		return n
	}
	parent := t.root
	for name := range strings.FieldsFuncSeq(directory, isSlash) {
		n := t.child(parent, name)
		if !n.isDirectory() {
			n = t.create(parent, directory[:len(parent.path)+1+len(name)], t.newInode(impliedDirectory))
		}
		parent = n
	}
	t.recent = parent
	return parent
}

// create adds a node, which replaces any other of that path.
func (t *tree) create(parent *node, name string, content *inode) *node {
	key := childKey{parent, path.Base(name)}
	t.remove(t.child(parent, key.name))
	n := &node{path: name, inode: content, layer: t.layer}
	t.byName[key] = n
	t.nodes = append(t.nodes, n)
	parent.children = append(parent.children, n)
	return n
}

// remove does nothing if n is nil or was already removed.
func (t *tree) remove(n *node) {
	if n == nil || n.inode == nil {
		return
	}
	t.removeChildren(n)
	n.inode.links--
	if n.inode.links == 0 && n.inode.size > 0 {
		t.hidden = append(t.hidden, Hidden{Path: n.path, Size: n.inode.size, Layer: int(n.inode.layer), By: t.layer})
	}
	n.inode = nil
}

func (t *tree) removeChildren(n *node) {
	for _, child := range n.children {
		t.remove(child)
	}
	n.children = nil
}

func (t *tree) list() *FS {
	t.byName = nil // frees memory for the list
	files := make([]File, 0, len(t.nodes))
	for _, n := range t.nodes {
		if n.inode == nil {
			continue
		}
		f := File{Entry: n.inode.Entry, Path: n.path, Layer: n.layer}
		if oldest := n.inode.oldestName; oldest != nil {
			f.HardLink = oldest.path
		} else {
			n.inode.oldestName = n
			f.Size = n.inode.size
		}
		files = append(files, f)
	}
	slices.SortFunc(files, func(a, b File) int { return strings.Compare(a.Path, b.Path) })
	return &FS{Files: files, Hidden: t.hidden}
}

// Find returns the file with an absolute, clean path, or nil.
func (fs *FS) Find(name string) *File {
	if i, found := fs.search(name); found {
		return &fs.Files[i]
	}
	return nil
}

// Below returns everything below a directory, whose path must end with a slash.
func (fs *FS) Below(directory string) []File {
	first, _ := fs.search(directory)
	end, _ := fs.search(strings.TrimSuffix(directory, "/") + string('/'+1))
	return fs.Files[first:end]
}

func (fs *FS) search(name string) (int, bool) {
	return slices.BinarySearchFunc(fs.Files, name, func(f File, name string) int { return strings.Compare(f.Path, name) })
}
