package rootfs

import (
	"path"
	"slices"
	"strings"
)

// File is a path in an image's file system, which may also be a directory.
type File struct {
	*Entry
	Path  string
	Layer int // the index of the layer that has written the path
	// Size is 0 for all names of a file except one, so that sizes can be added up. The other names
	// have that name in HardLink. In an FS, it is the oldest name.
	Size     int64
	HardLink string
}

// Hidden is content that a pull transfers, although a later entry has deleted or replaced it.
type Hidden struct {
	Path      string
	Size      int64
	Layer, By int // the indexes of the layers that have written and hidden the content
	content   *contentHash
	wasLinked bool
}

// Departure is an entry that container runtimes do not unpack as the specification says.
type Departure struct {
	Form  string // what the layer has, and what runtimes do with it
	Path  string
	Layer int
}

// These are the values of Departure.Form.
const (
	opaqueRoot         = "an opaque whiteout in the root directory, which runtimes may ignore"
	recreatedDirectory = "a directory that it both deletes and creates, in which runtimes may keep the older files"
	linkWithOwnMode    = "a hard link with its own mode or owner, which runtimes may apply to all names of the file"
	zeroDevice         = "the character device 0:0, which runtimes may hide"
)

// FS is the file system that results from an image's layers. The sizes of Files and Hidden add up
// to the unpacked size of the layers.
type FS struct {
	Files      []File      // sorted by path, without the root directory
	Hidden     []Hidden    // sorted by path
	Departures []Departure // the first of each form

	sums          []int64 // sums[i] is the size of Files[:i]
	resolvedBytes int64
}

// Memory estimates the bytes that the file system takes in addition to its layers.
func (fs *FS) Memory() int64 {
	return int64(cap(fs.Files)+cap(fs.Hidden))*fileMemory + fs.resolvedBytes
}

// Find returns the file with an absolute, clean path, or nil.
func (fs *FS) Find(name string) *File {
	if i, found := fs.search(name); found {
		return &fs.Files[i]
	}
	return nil
}

// Resolve returns the path to which an absolute path leads in a container. It need not exist.
func (fs *FS) Resolve(name string) (resolved string, ok bool) {
	return followLinks(name, "", func(parent, name string) (child, target string) {
		child = parent + "/" + name
		if f := fs.Find(child); f != nil {
			return child, f.Link
		}
		return child, ""
	})
}

// Below returns everything below a directory, whose path must end with a slash.
func (fs *FS) Below(directory string) []File {
	first, end := fs.bounds(directory)
	return fs.Files[first:end]
}

// SizeBelow returns the total size of the result of Below.
func (fs *FS) SizeBelow(directory string) int64 {
	first, end := fs.bounds(directory)
	return fs.sums[end] - fs.sums[first]
}

func (fs *FS) bounds(directory string) (first, end int) {
	first, _ = fs.search(directory)
	end, _ = fs.search(strings.TrimSuffix(directory, "/") + string('/'+1))
	return first, end
}

func (fs *FS) search(name string) (int, bool) {
	return slices.BinarySearchFunc(fs.Files, name, func(f File, name string) int { return strings.Compare(f.Path, name) })
}

// followLinks resolves the symbolic links in a path without leaving the root. lookUp returns an
// entry of a directory, and its target if it is a link. followLinks fails at the limits of Linux.
func followLinks[N any](name string, root N, lookUp func(parent N, name string) (child N, target string)) (resolved string, ok bool) {
	var names []string
	nodes := []N{root}
	for links := 0; name != ""; {
		var part string
		part, name, _ = strings.Cut(name, "/")
		depth := len(names)
		switch part {
		case "", ".":
			continue
		case "..":
			depth = max(depth-1, 0)
		default:
			child, target := lookUp(nodes[depth], part)
			if target == "" {
				names = append(names, part)
				nodes = append(nodes, child)
				continue
			}
			links++
			name = target + "/" + name
			if links > maxLinks || depth+len(name) > 2*maxName {
				return "", false
			}
			if path.IsAbs(target) {
				depth = 0
			}
		}
		names = names[:depth]
		nodes = nodes[:depth+1]
	}
	resolved = "/" + strings.Join(names, "/")
	return resolved, len(resolved) <= maxName
}
