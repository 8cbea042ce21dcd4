package pullrules

import (
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature"
)

// Fork returns a Checker that decides as c would after a call of Configure with these arguments. It
// has its own caches, so its checks do not evict the entries that pulls need.
func (c *Checker) Fork(rules *policy.Rules, trust *signature.TrustStore) *Checker {
	fork := New(c.images, c.opt)
	fork.Configure(rules, trust)
	return fork
}
