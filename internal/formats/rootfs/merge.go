package rootfs

import (
	"context"
	"path"
	"slices"
	"strings"
)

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
	wasLinked    bool  // it has had several names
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
	root       *node
	byName     map[childKey]*node
	nodes      []*node // in the order of creation, including removed nodes
	recent     *node   // the last result of makeDirectories, because archives list siblings together
	hidden     []Hidden
	layer      int // the index of the layer that is being applied
	departures []Departure
	// hasSymlinks is true once the current layer has written a symbolic link.
	hasSymlinks bool
	// deleted holds the directories with content that the current layer's whiteouts have deleted.
	deleted []string
	// resolvedBytes is the length of the paths that links have changed, which no Entry holds.
	resolvedBytes int64
}

// Merge applies layers, beginning with the lowest. Directories without an entry, and paths that
// lead through links, count toward the limits.
func Merge(ctx context.Context, layers []Layer, limits Limits) (*FS, error) {
	t := &tree{root: new(node), byName: make(map[childKey]*node)}
	for i, layer := range layers {
		t.layer = i
		t.hasSymlinks = false
		t.deleted = nil
		// Whiteouts go first, because they affect only lower layers, wherever the archive has them.
		for _, apply := range []func(*Entry) error{t.applyEarlyWhiteout, t.add} {
			for j := range layer {
				if err := yield(ctx); err != nil {
					return nil, err
				}
				if err := apply(&layer[j]); err != nil {
					return nil, err
				}
				if err := limits.Check(Usage{Entries: int64(len(t.nodes)), NameBytes: t.resolvedBytes}); err != nil {
					return nil, err
				}
			}
		}
		for _, name := range t.deleted {
			if t.find(name).isDirectory() {
				t.depart(recreatedDirectory, name)
			}
		}
	}
	return t.list(), nil
}

func (t *tree) applyEarlyWhiteout(e *Entry) error {
	t.applyWhiteout(e.path)
	return nil
}

// applyWhiteout does nothing unless the path is that of a whiteout.
func (t *tree) applyWhiteout(whiteout string) {
	directory, name := path.Split(whiteout)
	deleted, isWhiteout := strings.CutPrefix(name, whiteoutPrefix)
	if !isWhiteout {
		return
	}
	switch parent := t.find(directory); {
	case parent == nil:
	case name == opaqueWhiteout:
		if parent == t.root && len(parent.children) > 0 {
			t.depart(opaqueRoot, "/")
		}
		parent.children = slices.DeleteFunc(parent.children, t.removeLower)
	default:
		n := t.child(parent, deleted)
		if n != nil && len(n.children) > 0 {
			t.deleted = append(t.deleted, n.path)
		}
		t.removeLower(n)
	}
}

// depart records the first occurrence of a form.
func (t *tree) depart(form, name string) {
	if !slices.ContainsFunc(t.departures, func(d Departure) bool { return d.Form == form }) {
		t.departures = append(t.departures, Departure{Form: form, Path: name, Layer: t.layer})
	}
}

// locate returns the path at which a runtime unpacks a name. A runtime unpacks each layer into an
// empty directory, so it follows only the symbolic links of that layer.
func (t *tree) locate(name string) (string, error) {
	if !t.hasSymlinks {
		return name, nil
	}
	directory, base := path.Split(name)
	if t.isRecent(directory) {
		return name, nil
	}
	resolved, ok := followLinks(directory, t.root, func(parent *node, name string) (*node, string) {
		n := t.child(parent, name)
		if n != nil && n.layer == t.layer {
			return n, n.inode.Link
		}
		return n, ""
	})
	if !ok {
		return "", refuse("the path %.200q leads through a loop of symbolic links, or becomes too long", name)
	}
	if located := path.Join(resolved, base); located != name {
		t.resolvedBytes += int64(len(located))
		return located, nil
	}
	return name, nil
}

func (t *tree) add(e *Entry) error {
	located, err := t.locate(e.path)
	if err != nil {
		return err
	}
	directory, name := path.Split(located)
	content := t.newInode(e)
	if name == "" || strings.HasPrefix(name, whiteoutPrefix) {
		if located != e.path { // The link did not exist yet when the whiteouts were applied.
			t.applyWhiteout(located)
		}
		t.hide(located, content)
		return nil
	}
	if e.Type == hardLink {
		if content, err = t.linkTo(e); err != nil {
			return err
		}
	}
	if e.isZeroDevice {
		t.depart(zeroDevice, located)
	}
	t.hasSymlinks = t.hasSymlinks || content.Type == Symlink
	// The new link counts first, because it may replace the file's only other name.
	content.links++
	parent := t.makeDirectories(directory)
	if old := t.child(parent, name); old.isDirectory() && e.Type == Directory {
		old.inode = content
		old.layer = t.layer
		return nil
	}
	t.create(parent, located, content)
	return nil
}

// linkTo returns the content that a hard link shares.
func (t *tree) linkTo(link *Entry) (*inode, error) {
	name, err := t.locate(link.Link)
	if err != nil {
		return nil, err
	}
	target := t.find(name)
	if target == nil || target == t.root || target.isDirectory() {
		return nil, refuse("the hard link %.200q points to no file", link.path)
	}
	content := target.inode
	if link.Mode != content.Mode || link.UID != content.UID || link.GID != content.GID {
		t.depart(linkWithOwnMode, link.path)
	}
	content.wasLinked = true
	return content, nil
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

func (t *tree) isRecent(directory string) bool {
	n := t.recent
	return n != nil && n.inode != nil && n.path == strings.TrimSuffix(directory, "/")
}

// makeDirectories returns the directory with a path, and replaces any file that is in its way.
func (t *tree) makeDirectories(directory string) *node {
	if t.isRecent(directory) {
		return t.recent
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
	for _, child := range n.children {
		t.remove(child)
	}
	n.children = nil
	n.inode.links--
	if n.inode.links == 0 {
		t.hide(n.path, n.inode)
	}
	n.inode = nil
}

// removeLower removes what lower layers have written at and below a node, which may be nil. It
// reports whether the node is gone.
func (t *tree) removeLower(n *node) bool {
	if n == nil {
		return true
	}
	n.children = slices.DeleteFunc(n.children, t.removeLower)
	if n.layer < t.layer && len(n.children) == 0 {
		t.remove(n)
	}
	return n.inode == nil
}

func (t *tree) hide(name string, content *inode) {
	if content.size > 0 {
		t.hidden = append(t.hidden, Hidden{Path: name, Size: content.size, Layer: int(content.layer), By: t.layer, content: &content.content, wasLinked: content.wasLinked})
	}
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
	slices.SortStableFunc(t.hidden, func(a, b Hidden) int { return strings.Compare(a.Path, b.Path) })
	sums := make([]int64, len(files)+1)
	for i, f := range files {
		sums[i+1] = sums[i] + f.Size
	}
	return &FS{Files: files, Hidden: t.hidden, Departures: t.departures, sums: sums, resolvedBytes: t.resolvedBytes}
}
