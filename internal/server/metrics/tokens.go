package metrics

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// MaxTokens limits the number of tokens that get a time series.
const MaxTokens = 100

var (
	tokenExpiryDesc  = desc("token_expiry_timestamp_seconds", "Expiry of a token of a robot or a local user, for the tokens that expire first.", "owner", "id")
	tokenCreatedDesc = desc("token_created_timestamp_seconds", "Creation of a token of a robot or a local user, for the tokens that expire first.", "owner", "id")
)

// Token describes an access token that is still valid and has an expiry date. Its ID is not secret.
type Token struct {
	Owner, ID        string
	Created, Expires time.Time
}

// SetTokens sets the tokens whose creation and expiry times are exported. The caller should pass at
// most MaxTokens tokens, and choose those that expire soonest.
func (m *Metrics) SetTokens(tokens []Token) {
	m.repositories.mu.Lock()
	defer m.repositories.mu.Unlock()
	m.repositories.tokens = tokens
}

func collectTokens(ch chan<- prometheus.Metric, tokens []Token) {
	for _, t := range tokens {
		ch <- gauge(tokenExpiryDesc, float64(t.Expires.Unix()), t.Owner, t.ID)
		ch <- gauge(tokenCreatedDesc, float64(t.Created.Unix()), t.Owner, t.ID)
	}
}
