package server

import (
	"context"
	"fmt"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/failure"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
)

var (
	issuerUnreachable = problem.Define("auth-issuer-unreachable", problem.Warning)
	// keyUnknown is only a notice, because anybody can forge a token that causes it.
	keyUnknown = problem.Define("auth-key-unknown", problem.Notice)
)

// issuerRetryTimeout limits how long the status waits for an issuer that has failed before.
const issuerRetryTimeout = 2 * time.Second

// issuerProblems reports the issuers whose keys cannot be read.
func (s *Server) issuerProblems(ctx context.Context) (list []problem.Problem, _ error) {
	if s.host.logins.issuers == nil {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, issuerRetryTimeout)
	defer cancel()
	for _, o := range s.host.logins.issuers.Outages(ctx) {
		p := issuerUnreachable.New(fmt.Sprintf("The keys of the issuer %q cannot be read, so tokens with a new key are refused: %v", o.Issuer, o.Err),
			"Check the issuer, the network, and the issuer's settings ca and jwks in auth.oidc. The registry retries by itself.")
		if o.Last.Sub(o.First) < s.monitor.grace.issuer {
			p = p.AsNotice()
		}
		list = append(list, p)
	}
	return list, nil
}

// unknownKeys counts the recent tokens that no trusted key has signed. The Class of an entry names
// the tokens' alleged source, and the Message is the remedy.
type unknownKeys struct{ table *failure.Table }

func newUnknownKeys() unknownKeys {
	return unknownKeys{failure.NewTable(failure.Limits{Quiet: quietPeriod})}
}

// ofIssuer counts a token for the issuer that has this name in auth.oidc.
func (u unknownKeys) ofIssuer(name string) {
	u.table.Fail(failure.Failure{
		Key:     failure.Key{Class: fmt.Sprintf("the issuer %q", name)},
		Message: "If the issuer has a new key, make it reachable, or update its jwks in auth.oidc.",
	})
}

// ofTokenServer counts a token for the server in auth.token.
func (u unknownKeys) ofTokenServer() {
	u.table.Fail(failure.Failure{
		Key:     failure.Key{Class: "the token server"},
		Message: "If that server has a new key, add it to auth.token.rootcertbundle or auth.token.jwks, and restart the registry.",
	})
}

// unknownKeyNotices reports the recent tokens that no trusted key has signed.
func (s *Server) unknownKeyNotices(context.Context) (list []problem.Problem, _ error) {
	for _, e := range s.host.logins.unknownKeys.table.Entries() {
		list = append(list, keyUnknown.New(fmt.Sprintf("Tokens that claim to come from %s are signed with an unknown key", e.Class)+describeCount(e),
			e.Message+" Otherwise, the tokens are outdated or forged. This ends five minutes after the last one."))
	}
	return list, nil
}
