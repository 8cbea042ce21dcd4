package auditsearch

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/trail"
)

// maxPullers limits the memory of PulledBy.
const maxPullers = 10_000

// Puller describes a client's pulls from one repository. Only auditors get its address and its
// token.
type Puller struct {
	User       string          `json:"user,omitempty"` // missing for anonymous clients
	Client     string          `json:"client,omitempty"`
	Token      string          `json:"token,omitempty"`
	Repository string          `json:"repository"`
	Day        string          `json:"day" jsonschema:"format=date"` // the day of the last pull in UTC
	Tags       []string        `json:"tags,omitempty"`               // missing if the client has pulled only by digest
	Digests    []digest.Digest `json:"digests"`                      // the manifests that the client has got
	// The client has got only an index. It may have had the platform already.
	IndexOnly bool `json:"index_only,omitempty"`
	// The client has got only an index, and a request for the platform was refused.
	Refused bool `json:"refused,omitempty"`
	Scanner bool `json:"scanner,omitempty"` // all of these pulls were scans by a client with the scan permission
	// All of these requests were HEAD requests whose token also asked for push, as before a push.
	PushCheck bool `json:"push_check,omitempty"`
}

// PullQuery selects the pulls of some manifests.
type PullQuery struct {
	// IsIndex has a key for each manifest.
	IsIndex map[digest.Digest]bool
	// Tag, unless it is zero, also selects the pulls of that tag, whatever manifest they got. Such
	// a search is slower.
	Tag           images.ImageRef
	Visible       func(repository string) bool
	Since, Before time.Time
	// IsDetailed distinguishes a user's addresses and tokens, and reveals them.
	IsDetailed bool
}

// PulledBy returns the clients that have pulled one of the manifests from a visible repository, the
// most recent first.
func (s *Searcher) PulledBy(ctx context.Context, q PullQuery) ([]Puller, Found, error) {
	type key struct{ user, address, token, repository string }
	pullers := make(map[key]*Puller)
	isCut := false
	add := func(e trail.Entry) bool {
		isIndex, isWanted := q.IsIndex[e.Digest]
		isWanted = isWanted || (e.Repository == q.Tag.Repository && slices.Contains(e.Tags, q.Tag.Tag))
		if !isWanted || e.Action != access.Pull || (e.Denied && isIndex) || !q.Visible(e.Repository) {
			return false
		}
		k := key{user: e.User, repository: e.Repository}
		if q.IsDetailed {
			k = key{e.User, e.Client, e.Token, e.Repository}
		}
		if pullers[k] == nil && len(pullers) >= maxPullers {
			isCut = true
			return false
		}
		if pullers[k] == nil {
			pullers[k] = &Puller{User: k.user, Client: k.address, Token: k.token, Repository: k.repository, IndexOnly: true, Scanner: true, PushCheck: true}
		}
		pullers[k].add(e.Record, isIndex)
		return false // The search continues, because it has no entries.
	}
	query := trail.Query{Since: q.Since, Before: q.Before, Kinds: []trail.Kind{trail.Pulls, trail.Changes}, Match: add, Limit: 1}
	if q.Tag.Tag == "" {
		query.Digests = q.IsIndex
	}
	found, err := s.Find(ctx, query)
	if isCut {
		found.Gaps.Add("Only the %d most recent clients are listed.", maxPullers)
	}
	list := []Puller{}
	for _, p := range pullers {
		if len(p.Digests) > 0 { // Otherwise, every request was refused.
			p.Refused = p.Refused && p.IndexOnly
			list = append(list, *p)
		}
	}
	slices.SortFunc(list, func(a, b Puller) int {
		return cmp.Or(cmp.Compare(b.Day, a.Day), cmp.Compare(a.User, b.User), cmp.Compare(a.Client, b.Client), cmp.Compare(a.Token, b.Token), cmp.Compare(a.Repository, b.Repository))
	})
	return list, found, err
}

func (p *Puller) add(r access.Record, isIndex bool) {
	if r.Denied {
		p.Refused = true
		return
	}
	p.Day = max(p.Day, r.Time.Format(time.DateOnly))
	p.Digests = withItem(p.Digests, r.Digest)
	for _, tag := range r.Tags {
		p.Tags = withItem(p.Tags, tag)
	}
	p.IndexOnly = p.IndexOnly && isIndex
	p.Scanner = p.Scanner && r.Scanner
	p.PushCheck = p.PushCheck && r.PushCheck
}

// withItem adds an item to a sorted set.
func withItem[T cmp.Ordered](set []T, item T) []T {
	i, exists := slices.BinarySearch(set, item)
	if exists {
		return set
	}
	return slices.Insert(set, i, item)
}
