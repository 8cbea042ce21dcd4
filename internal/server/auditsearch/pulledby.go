package auditsearch

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/server/trail"
)

// maxPullers limits the memory of PulledBy.
const maxPullers = 10_000

// Puller describes a client that has pulled an image. Only auditors get its address and its token.
type Puller struct {
	User   string   `json:"user,omitempty"` // missing for anonymous clients
	Client string   `json:"client,omitempty"`
	Token  string   `json:"token,omitempty"`
	Day    string   `json:"day" jsonschema:"format=date"` // the day of the last pull in UTC
	Tags   []string `json:"tags,omitempty"`               // missing if the client has pulled only by digest
}

// PullQuery selects the pulls of an image.
type PullQuery struct {
	Repository    string
	Digests       []digest.Digest // the image and its platforms
	Since, Before time.Time
	// IsDetailed distinguishes a user's addresses and tokens, and reveals them.
	IsDetailed bool
}

// PulledBy returns the clients that have pulled an image, the most recent first.
func (s *Searcher) PulledBy(ctx context.Context, q PullQuery) ([]Puller, Found, error) {
	type client struct{ user, address, token string }
	pullers := make(map[client]Puller)
	isCut := false
	add := func(e trail.Entry) bool {
		if e.Repository != q.Repository || !slices.Contains(q.Digests, e.Digest) {
			return false
		}
		c := client{user: e.User}
		if q.IsDetailed {
			c = client{e.User, e.Client, e.Token}
		}
		p, known := pullers[c]
		if !known && len(pullers) >= maxPullers {
			isCut = true
			return false
		}
		tags := slices.Compact(slices.Sorted(slices.Values(append(e.Tags, p.Tags...))))
		pullers[c] = Puller{User: c.user, Client: c.address, Token: c.token, Day: max(p.Day, e.Time.Format(time.DateOnly)), Tags: tags}
		return false // The search continues, because it has no entries.
	}
	var digests []string
	for _, d := range q.Digests {
		digests = append(digests, string(d))
	}
	hints := [][]string{{`"` + q.Repository + `"`}, digests}
	found, err := s.Find(ctx, trail.Query{Since: q.Since, Before: q.Before, Kinds: []trail.Kind{trail.Pulls}, Hints: hints, Match: add, Limit: 1})
	if isCut {
		found.Gaps.Add("Only the %d most recent clients are listed.", maxPullers)
	}
	return slices.SortedFunc(maps.Values(pullers), func(a, b Puller) int {
		return cmp.Or(cmp.Compare(b.Day, a.Day), cmp.Compare(a.User, b.User), cmp.Compare(a.Client, b.Client), cmp.Compare(a.Token, b.Token))
	}), found, err
}
