package tokens

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// expiryNotice is how long before its expiry a token is shown as expiring soon. The alert in
// deploy/monitoring/alerts.yml uses the same period.
const expiryNotice = 14 * 24 * time.Hour

// ExpiresSoon reports whether a token still works, but expires within 14 days.
func (t *Token) ExpiresSoon(now time.Time) bool {
	return !t.Ended && t.Expires.After(now) && t.Expires.Sub(now) <= expiryNotice
}

// Expiring returns up to limit valid tokens that have an expiry, sorted by expiry with the earliest
// first. It omits the tokens of OIDC users, who get new tokens by signing in.
//
// Expiring is cheaper than List. It selects the tokens from tokensList, which holds each token's
// owner and expiry, and then reads only the records of the selected tokens.
func (s *Store) Expiring(ctx context.Context, limit int) (tokens []Token, err error) {
	list, err := s.records.List(ctx, tokensList)
	if err != nil {
		return nil, err
	}
	var entries []format.ListEntry
	for e := range list.All() {
		owner := string(e.Value)
		if int64(e.Size) > s.opt.Now().Unix() && isReplacedManually(owner) {
			entries = append(entries, e)
		}
	}
	slices.SortFunc(entries, func(a, b format.ListEntry) int {
		return cmp.Or(cmp.Compare(a.Size, b.Size), cmp.Compare(a.Name, b.Name))
	})
	for _, e := range entries {
		if len(tokens) == limit {
			break
		}
		t, err := s.read(ctx, e.Name)
		if err != nil && !errors.Is(err, errUnreadable) {
			return nil, err
		}
		if t == nil {
			continue
		}
		why, err := s.whyInvalid(ctx, &t.Token)
		if err != nil {
			return nil, err
		}
		if why == "" {
			tokens = append(tokens, t.Token)
		}
	}
	return tokens, nil
}
