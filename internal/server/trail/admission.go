package trail

import (
	"cmp"
	"fmt"
	"hash/maphash"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
)

// class is a kind of record with a daily limit for each user.
type class struct {
	noun  string
	limit int
}

// Anybody can cause refused logins in another user's name, so those have a limit of their own.
var (
	pulls         = class{"pulls", 200_000}
	refusals      = class{"refusals", 10_000}
	refusedLogins = class{"refused logins", 10_000}
)

// maxSeen limits the memory for recognizing repeated pulls to about 9 MiB. Beyond it, a pull can be
// recorded more than once a day.
const maxSeen = 400_000

// classOf returns the class of a record, and false for a change, which has no limit. A failed
// action counts as a refusal, unless it is the registry's own, such as a partly successful reload.
func classOf(r *access.Record) (_ class, isLimited bool) {
	hasActor := r.User != "" || r.Client != "" || r.Request != ""
	switch {
	case r.Denied && r.Action == access.ActionLogin:
		return refusedLogins, true
	case r.Denied, r.Reason != "" && hasActor:
		return refusals, true
	}
	return pulls, r.Action == access.Pull
}

// admission decides which pulls and refusals a process records. It is not safe for concurrent use.
type admission struct {
	day    time.Time
	seed   maphash.Seed
	seen   map[uint64]struct{}
	counts map[allowance]int
}

type allowance struct {
	class class
	user  string
}

// admit reports whether to write a record. If not, the reason is "" for a repeated pull, and
// otherwise explains the gap.
func (a *admission) admit(r *access.Record, c class, isFull func() bool) (ok bool, reason string) {
	if today := dayOf(r.Time); !today.Equal(a.day) {
		*a = admission{day: today, seed: maphash.MakeSeed(), seen: make(map[uint64]struct{}), counts: make(map[allowance]int)}
	}
	var key uint64
	if c == pulls {
		key = a.keyOf(r)
		if _, isRepeated := a.seen[key]; isRepeated {
			return false, ""
		}
	}
	used := allowance{c, r.User}
	switch {
	case isFull():
		return false, c.noun + " were only counted, because the disk was full"
	case a.counts[used] >= c.limit:
		return false, fmt.Sprintf("%s of %s exceeded the daily limit", c.noun, cmp.Or(r.User, "anonymous clients"))
	}
	a.counts[used]++
	if c == pulls {
		if len(a.seen) >= maxSeen {
			a.forgetPulls()
		}
		a.seen[key] = struct{}{}
	}
	return true, ""
}

func (a *admission) keyOf(r *access.Record) uint64 {
	// A scan or a check must not hide that its login has also pulled the image for use.
	key := struct {
		repository, digest, tag, user, token, client string
		isScan, isPushCheck                          bool
	}{repository: r.Repository, digest: string(r.Digest), user: r.User, token: r.Token, client: r.Client, isScan: r.Scanner, isPushCheck: r.PushCheck}
	if len(r.Tags) > 0 {
		key.tag = r.Tags[0]
	}
	return maphash.Comparable(a.seed, key)
}

// forgetPulls makes the next pull of each image count as the first.
func (a *admission) forgetPulls() { clear(a.seen) }
