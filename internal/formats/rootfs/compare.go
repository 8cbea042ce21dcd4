package rootfs

import (
	"cmp"
	"iter"
	"slices"
	"strings"
)

// Comparison lists the differences between two file systems, the largest first. The growths in both
// lists add up to the difference in unpacked size.
type Comparison struct {
	Changes []Change
	Hidden  []HiddenChange
}

// Change is a path that differs between two file systems. From is nil if it was added, and To is
// nil if it was removed.
type Change struct{ From, To *File }

// HiddenChange is a path whose hidden content differs. The sizes include all hidden versions.
type HiddenChange struct {
	Path     string
	From, To int64
}

// Compare finds the differences between two file systems.
func Compare(from, to *FS) *Comparison {
	c := &Comparison{Changes: compareFiles(from.Files, to.Files), Hidden: compareHidden(from.Hidden, to.Hidden)}
	sortByGrowth(c.Changes, Change.Growth, Change.Path)
	sortByGrowth(c.Hidden, HiddenChange.Growth, func(h HiddenChange) string { return h.Path })
	return c
}

// Memory estimates the bytes that the comparison takes in addition to its file systems.
func (c *Comparison) Memory() int64 { return int64(len(c.Changes)+len(c.Hidden)) * fileMemory }

func sortByGrowth[T any](list []T, growth func(T) int64, path func(T) string) {
	slices.SortFunc(list, func(a, b T) int {
		x, y := growth(a), growth(b)
		if order := cmp.Compare(max(y, -y), max(x, -x)); order != 0 {
			return order
		}
		return strings.Compare(path(a), path(b))
	})
}

// byPath yields the elements that two sorted lists have for each path.
func byPath[T any](from, to []T, path func(*T) string) iter.Seq2[[]T, []T] {
	return func(yield func(from, to []T) bool) {
		from, to := from, to
		take := func(list []T, name string) (taken, rest []T) {
			n := 0
			for n < len(list) && path(&list[n]) == name {
				n++
			}
			return list[:n], list[n:]
		}
		for len(from) > 0 || len(to) > 0 {
			next := from
			if len(from) == 0 || (len(to) > 0 && path(&to[0]) < path(&from[0])) {
				next = to
			}
			var before, after []T
			before, from = take(from, path(&next[0]))
			after, to = take(to, path(&next[0]))
			if !yield(before, after) {
				return
			}
		}
	}
}

func compareFiles(from, to []File) (changes []Change) {
	pairs := byPath(from, to, func(f *File) string { return f.Path })
	fromNames, toNames := linkedFiles(from), linkedFiles(to)
	// A file's size goes to a name that both images have, preferably with the same content, so that
	// neither a further hard link nor another order in the archive moves it.
	for _, needsSameContent := range []bool{true, false} {
		for before, after := range pairs {
			if len(before) == 0 || len(after) == 0 {
				continue
			}
			a, b := &before[0], &after[0]
			isMatch := a.Type == b.Type && (a.content == b.content || !needsSameContent)
			if isMatch && fromNames[a.oldestName()] == "" && toNames[b.oldestName()] == "" {
				fromNames.choose(a)
				toNames.choose(b)
			}
		}
	}
	for before, after := range pairs {
		c := Change{fromNames.apply(before), toNames.apply(after)}
		if c.From == nil || c.To == nil || len(c.Aspects()) > 0 {
			changes = append(changes, c)
		}
	}
	return changes
}

func (f *File) oldestName() string { return cmp.Or(f.HardLink, f.Path) }

// sizedNames maps the oldest name of each file with hard links to the name that has its size in a
// comparison, or to "" if none is chosen.
type sizedNames map[string]string

func linkedFiles(files []File) sizedNames {
	names := make(sizedNames)
	for _, f := range files {
		if f.HardLink != "" {
			names[f.HardLink] = ""
		}
	}
	return names
}

func (s sizedNames) choose(f *File) {
	if _, isLinked := s[f.oldestName()]; isLinked {
		s[f.oldestName()] = f.Path
	}
}

// apply returns the only file of a list with the chosen Size and HardLink, or nil if there is none.
func (s sizedNames) apply(list []File) *File {
	if len(list) == 0 {
		return nil
	}
	f := &list[0]
	switch chosen := s[f.oldestName()]; chosen {
	case "", f.oldestName():
		return f
	case f.Path:
		return &File{Entry: f.Entry, Path: f.Path, Layer: f.Layer, Size: f.size}
	default:
		return &File{Entry: f.Entry, Path: f.Path, Layer: f.Layer, HardLink: chosen}
	}
}

func compareHidden(from, to []Hidden) (changes []HiddenChange) {
	// Content with hard links is hidden under any of its names, so it is matched by its hash.
	linked := make(map[contentHash]bool)
	for _, h := range slices.Concat(from, to) {
		if h.wasLinked {
			linked[*h.content] = true
		}
	}
	from, to = withoutShared(from, to, linked), withoutShared(to, from, linked)
	for before, after := range byPath(from, to, func(h *Hidden) string { return h.Path }) {
		if slices.EqualFunc(before, after, func(a, b Hidden) bool { return *a.content == *b.content }) {
			continue
		}
		var c HiddenChange
		for _, h := range before {
			c.Path = h.Path
			c.From += h.Size
		}
		for _, h := range after {
			c.Path = h.Path
			c.To += h.Size
		}
		changes = append(changes, c)
	}
	return changes
}

// withoutShared omits each of the given contents from a list as often as the other list has it.
func withoutShared(list, other []Hidden, contents map[contentHash]bool) []Hidden {
	shared := make(map[contentHash]int)
	for _, h := range other {
		if contents[*h.content] {
			shared[*h.content]++
		}
	}
	return slices.DeleteFunc(slices.Clone(list), func(h Hidden) bool {
		if shared[*h.content] == 0 {
			return false
		}
		shared[*h.content]--
		return true
	})
}

// Growth returns the difference in size, which is negative if the content has shrunk.
func (c HiddenChange) Growth() int64 { return c.To - c.From }

// Path returns the path that has changed.
func (c Change) Path() string {
	if c.To != nil {
		return c.To.Path
	}
	return c.From.Path
}

// Growth returns the difference in size, which is negative if the file has shrunk.
func (c Change) Growth() (bytes int64) {
	if c.To != nil {
		bytes += c.To.Size
	}
	if c.From != nil {
		bytes -= c.From.Size
	}
	return bytes
}

// Aspects names what differs in a path that both file systems have: "type", or any of "content",
// "link", "mode", "owner", and "capabilities". Times never count.
func (c Change) Aspects() (aspects []string) {
	from, to := c.From, c.To
	if from == nil || to == nil {
		return nil
	}
	if from.Type != to.Type {
		return []string{"type"}
	}
	if from.Type != Directory && from.content != to.content {
		aspects = append(aspects, "content")
	}
	if from.Link != to.Link || from.HardLink != to.HardLink {
		aspects = append(aspects, "link")
	}
	if from.Mode != to.Mode {
		aspects = append(aspects, "mode")
	}
	if from.UID != to.UID || from.GID != to.GID {
		aspects = append(aspects, "owner")
	}
	if from.capability != to.capability {
		aspects = append(aspects, "capabilities")
	}
	return aspects
}
