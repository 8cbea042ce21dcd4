package usage

import "context"

// Shares records the space of all repositories and how they share blobs. It can compute sizes for a
// user who may see only some repositories, without revealing anything about the other repositories.
type Shares struct {
	List  []Space // sorted by name
	Total Space
	// Complete is true if it is known for every blob which repositories have that blob. It is false
	// if the blobs are shared among more than maxSets distinct sets of repositories. The method By
	// gives correct results only if Complete is true.
	Complete bool

	sets []set
}

// set is a node in a trie whose nodes stand for sets of repositories. A node stands for its
// parent's set plus one more repository, which comes later in Shares.List than all of the parent's
// repositories. The field before is the index of the parent node.
type set struct {
	before int32
	// repository is the index in Shares.List of the repository that this node adds. It is -1 for a
	// repository that the caller did not ask for.
	repository int32
	// bytes is the total size of the blobs that belong to this set. During the measurement, it
	// counts only the blobs that exactly these repositories have. newShares then adds the sizes of
	// the node's descendants, so that bytes also counts the blobs that these repositories share
	// with repositories later in Shares.List.
	bytes int64
}

// These are the indexes of the first two nodes in the trie of repository sets. emptySet is the
// root, and has no repositories. tooMany stands for every set that was not stored because the limit
// on sets was reached.
const (
	emptySet = iota
	tooMany
)

// maxSets is the maximum number of distinct sets of repositories that are kept in memory to record
// which repositories share each blob. Each set takes 16 bytes.
const maxSets = 2_000_000

// setTree is a trie that tracks which set of repositories has each blob, while the repositories are
// read in order.
type setTree struct {
	sets []set
	// limit is the maximum number of sets in the trie. A set that has only one repository is added
	// even if the limit has been reached.
	limit int
	// next maps the index of a set to the index of the same set plus the repository that is
	// currently being read. It is a cache for the method with, and is reset for each repository.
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
	err = c.Estimating().throttled(func(c *Reporter) error {
		m, err := c.measure(ctx, "", true, maxSets)
		if err == nil {
			shares = newShares(m.list, m.total, m.tree)
		}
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

// Size is the space that a group of repositories uses.
type Size struct {
	// Bytes is the total size of the group. A blob that several of its repositories have counts
	// once.
	Bytes  int64
	Unique int64 // the bytes that no other group shares
}

// By adds up the sizes of repositories by group, and returns one Size for each of n groups.
// groupOf[i] is the number of the group that s.List[i] belongs to, or -1 to ignore that repository.
// The repositories of a group must be adjacent in s.List.
func (s *Shares) By(groupOf []int, n int) []Size {
	sizes := make([]Size, n)
	// The repositories of one set can belong to several groups. The type groups holds the numbers
	// of the first and the last of these groups. Both are -1 if no repository of the set is in a
	// group.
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
