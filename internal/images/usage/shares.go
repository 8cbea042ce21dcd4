package usage

import "context"

// Shares records the space of all repositories and how they share blobs. It can compute sizes for a
// user who may see only some repositories, without revealing anything about the other repositories.
type Shares struct {
	List  []Space // sorted by name
	Total Space
	Trash int64 // the bytes of removed content that stays until downloads have finished
	// Complete is false if tracking the shared blobs would have needed more than maxSets sets of
	// repositories. The method By then gives wrong results.
	Complete bool

	sets []set
}

// set is a set of repositories, stored as a node of a trie. Each node adds one repository to its
// parent's set, in the order of Shares.List. For example, {a, b, c} is a child of {a, b}, which is
// a child of {a}. The field before is the index of the parent node.
type set struct {
	before int32
	// repository is the repository that this node adds, as an index into Shares.List. It is -1 if
	// the repository is not listed there, because it is outside the requested prefix.
	repository int32
	// bytes is the total size of the blobs that are in exactly these repositories. After the
	// measurement, newShares adds the sizes of the node's descendants. The node {a, b} then also
	// counts the blobs of {a, b, c}.
	bytes int64
}

// These are the indexes of the first two nodes in the trie of repository sets. emptySet is the
// root, and has no repositories. tooMany stands for every set that was not stored because the limit
// on sets was reached.
const (
	emptySet = iota
	tooMany
)

// maxSets limits the number of nodes in a setTree, and thus its memory. Each node takes 16 bytes.
const maxSets = 2_000_000

// setTree stores the sets of repositories that share blobs. Each blob refers to one set: the
// repositories in which the blob has been found so far. When the blob is found in another
// repository, it moves to a child of that set.
type setTree struct {
	sets []set
	// limit is the maximum number of sets in the trie. A set that has only one repository is added
	// even if the limit has been reached.
	limit int
	// next caches the results of setTree.with for the repository that is being read. It maps the
	// index of a parent set to the index of the child that adds this repository. It is reset for
	// each repository.
	next map[int32]int32
}

func newSetTree(limit int) *setTree {
	return &setTree{sets: []set{emptySet: {}, tooMany: {}}, limit: limit}
}

// with adds a repository to a set, and returns the index of the resulting set.
func (t *setTree) with(parent, repository int32) int32 {
	if parent == tooMany {
		return tooMany
	}
	after, known := t.next[parent]
	if !known {
		after = tooMany
		if parent == emptySet || len(t.sets) < t.limit {
			after = int32(len(t.sets))
			t.sets = append(t.sets, set{before: parent, repository: repository})
		}
		t.next[parent] = after
	}
	return after
}

// Shares measures all repositories and the blobs that they share. If there are many unreferenced
// blobs, their size is estimated from a sample.
func (c *Reporter) Shares(ctx context.Context) (shares *Shares, err error) {
	err = c.Estimating().WithUntagged().throttled(func(c *Reporter) error {
		m, err := c.measure(ctx, "", true, maxSets)
		if err != nil {
			return err
		}
		shares = newShares(m.list, m.total, m.tree)
		shares.Trash, err = c.records.Trash(ctx)
		return err
	})
	return shares, err
}

func newShares(list []Space, total Space, tree *setTree) *Shares {
	s := &Shares{List: list, Total: total, Complete: tree.sets[tooMany].bytes == 0, sets: tree.sets}
	for i := len(s.sets) - 1; i > tooMany; i-- {
		s.sets[s.sets[i].before].bytes += s.sets[i].bytes
	}
	return s
}

// Size is the space that a group of repositories, such as a namespace, uses.
type Size struct {
	// Bytes is the total size of the repositories. A blob that they share counts once.
	Bytes  int64
	Unique int64 // the bytes that no other group shares
}

// By returns the sizes of n groups of repositories, such as namespaces. The repository s.List[i]
// belongs to the group with the number groupOf[i], or is ignored if that number is -1. The
// repositories of a group must be adjacent in s.List.
func (s *Shares) By(groupOf []int, n int) []Size {
	sizes := make([]Size, n)
	// The repositories in one set can belong to different groups. of[i] holds the first and the
	// last group that occur in the set s.sets[i]. Both are -1 if all of its repositories are
	// ignored.
	type groups struct{ first, last int32 }
	of := make([]groups, len(s.sets))
	of[emptySet] = groups{-1, -1}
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
