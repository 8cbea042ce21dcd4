package gc

import "context"

// Shares is the space of all repositories, with who shares it. So it can tell what is
// true for somebody who may see a part of them, and nothing about the others.
type Shares struct {
	List  []Space // by name
	Total Space
	// Complete says that By can be asked. It is not if the blobs are shared in more
	// than maxSets ways.
	Complete bool

	sets []set
}

// set is some repositories that have the same blobs: those of an earlier set, and one
// more, which follows them in the list.
type set struct {
	before     int32
	repository int32 // in the list; -1 for one that was not requested
	// bytes are in blobs that these repositories have, at least.
	bytes int64
}

// The first sets: nobody, and too many to tell.
const (
	nobody = iota
	tooMany
)

// maxSets bounds the sets in memory, which have 16 bytes.
const maxSets = 2_000_000

// setTree finds the sets of blobs while repositories are read one after the other.
type setTree struct {
	sets []set
	most int             // besides those of one repository
	next map[int32]int32 // each set with the present repository
}

func newSetTree(most int) *setTree {
	return &setTree{sets: []set{nobody: {}, tooMany: {}}, most: most}
}

// with returns a set with one repository more.
func (t *setTree) with(before, repository int32) int32 {
	if before == tooMany {
		return tooMany
	}
	after, known := t.next[before]
	if !known {
		after = tooMany
		if before == nobody || len(t.sets) < t.most {
			after = int32(len(t.sets))
			t.sets = append(t.sets, set{before: before, repository: repository})
		}
		t.next[before] = after
	}
	return after
}

// Shares measures everything.
func (c *Collector) Shares(ctx context.Context) (*Shares, error) {
	m, err := c.measure(ctx, "", true, maxSets)
	if err != nil {
		return nil, err
	}
	return newShares(m.list, m.total, m.tree), nil
}

func newShares(list []Space, total Space, tree *setTree) *Shares {
	s := &Shares{List: list, Total: total, Complete: tree.sets[tooMany].bytes == 0, sets: tree.sets}
	for i := len(s.sets) - 1; i > tooMany; i-- {
		s.sets[s.sets[i].before].bytes += s.sets[i].bytes
	}
	return s
}

// Size is what a group of repositories has.
type Size struct {
	Bytes  int64 // what they share counts once
	Unique int64 // the part that no other group has
}

// By returns the sizes of n groups of repositories, as if there were no others.
// groupOf has the group of each repository in List, or -1. Those of a group follow each
// other.
func (s *Shares) By(groupOf []int, n int) []Size {
	sizes := make([]Size, n)
	type groups struct{ first, last int32 } // of a set
	of := make([]groups, len(s.sets))
	of[nobody] = groups{-1, -1}
	for i := tooMany + 1; i < len(s.sets); i++ {
		now := &s.sets[i]
		has := of[now.before]
		if g := int32(groupOf[now.repository]); g >= 0 && g != has.last {
			sizes[g].Bytes += now.bytes
			switch {
			case has.first < 0:
				sizes[g].Unique += now.bytes
				has.first = g
			case has.first == has.last:
				sizes[has.first].Unique -= now.bytes
			}
			has.last = g
		}
		of[i] = has
	}
	return sizes
}
