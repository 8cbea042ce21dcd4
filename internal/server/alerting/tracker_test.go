package alerting

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/server/webhook"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

const day = 24 * time.Hour

var (
	full     = problem.Problem{Code: "storage-full", Severity: problem.Critical}
	expiring = problem.Problem{Code: "certificate-expiring", Severity: problem.Warning}
)

// world is a registry with its store, and the receivers "chat" and "other".
type world struct {
	began   time.Time
	members []*Tracker // nil for a member that is down

	problems     []problem.Problem
	muted        []string
	silent       []string
	isIncomplete bool

	stored      []byte
	isStoreDown bool

	failure  error // of the receiver "chat"
	attempts int
	received map[string][]webhook.Alert
}

func inWorld(t *testing.T, members int, test func(*world)) {
	synctest.Test(t, func(*testing.T) {
		w := &world{began: time.Now(), members: make([]*Tracker, members), received: make(map[string][]webhook.Alert)}
		for i := range members {
			w.restart(i)
		}
		test(w)
	})
}

func (w *world) restart(member int) {
	w.members[member] = New(func(context.Context) Observation {
		o := Observation{Status: problem.NewStatus(w.problems, nil), Muted: w.muted, Silent: w.silent, IsComplete: !w.isIncomplete}
		o.Rank = len(slices.DeleteFunc(slices.Clone(w.members[:member]), func(t *Tracker) bool { return t == nil }))
		return o
	}, w, w)
}

func (w *world) AlertEndpoints() []string { return []string{"chat", "other"} }

func (w *world) SendAlert(_ context.Context, endpoint string, a webhook.Alert) error {
	if endpoint == "chat" && w.failure != nil {
		w.attempts++
		return w.failure
	}
	w.received[endpoint] = append(w.received[endpoint], a)
	return nil
}

func (w *world) Load(context.Context) ([]byte, error) {
	if w.isStoreDown {
		return nil, errors.New("no quorum")
	}
	return w.stored, nil
}

func (w *world) Save(_ context.Context, value []byte) error {
	w.stored = value
	return nil
}

// live lets time pass with the given problems.
func (w *world) live(period time.Duration, problems ...problem.Problem) {
	w.liveInSteps(period, time.Minute, problems...)
}

func (w *world) liveInSteps(period, step time.Duration, problems ...problem.Problem) {
	w.problems = problems
	for range period / step {
		for _, member := range w.members {
			if member != nil {
				member.round(context.Background())
			}
		}
		time.Sleep(step)
	}
}

func (w *world) messages(endpoint string) (list []string) {
	for _, a := range w.received[endpoint] {
		list = append(list, fmt.Sprint(a.Time.Sub(w.began), " ", a.Kind, " ", a.Severity))
	}
	return list
}

func TestMessagesOfAProblem(t *testing.T) {
	worse := problem.Problem{Code: expiring.Code, Severity: problem.Critical}
	onReg3 := problem.Problem{Code: full.Code, Severity: problem.Critical, Machines: []string{"reg3"}}
	for name, c := range map[string]struct {
		members int
		live    func(*world)
		want    []string
	}{
		"critical": {1, func(w *world) {
			w.live(10*time.Minute, full)
			w.live(2 * time.Hour)
		}, []string{"1m0s started critical", "1h10m0s ended critical"}},
		"a lasting warning": {1, func(w *world) {
			w.live(time.Hour, expiring)
			w.liveInSteps(15*day, time.Hour, expiring)
		}, []string{"15m0s started warning", "169h0m0s continues warning", "337h0m0s continues warning"}},
		"brief problems": {1, func(w *world) {
			for range 3 {
				w.live(time.Minute, full)
				w.live(14*time.Minute, expiring)
			}
		}, nil},
		"a return on the same day": {1, func(w *world) {
			w.live(10*time.Minute, full)
			w.live(110 * time.Minute)
			w.liveInSteps(day, time.Hour, full)
		}, []string{"1m0s started critical", "1h10m0s ended critical", "25h0m0s started critical"}},
		"a rising severity": {1, func(w *world) {
			for range 2 {
				w.live(20*time.Minute, expiring)
				w.live(10*time.Minute, expiring, worse)
			}
		}, []string{"15m0s started warning", "21m0s started critical"}},
		"notices": {1, func(w *world) {
			w.live(time.Hour, full.AsNotice(), expiring.WithDeadline().AsNotice())
		}, []string{"15m0s started notice"}},
		"a dismissal": {1, func(w *world) {
			w.live(time.Hour, expiring)
			w.muted = []string{expiring.Code}
			w.liveInSteps(8*day, time.Hour, expiring.AsNotice())
		}, []string{"15m0s started warning"}},
		"checks that fail": {1, func(w *world) {
			w.live(time.Hour, full)
			w.isIncomplete = true
			w.live(2 * time.Hour)
			w.isIncomplete = false
			w.live(2 * time.Hour)
		}, []string{"1m0s started critical", "4h0m0s ended critical"}},
		"a machine that does not report": {1, func(w *world) {
			w.live(time.Hour, onReg3)
			w.silent = []string{"reg3"}
			w.restart(0)
			w.live(2 * time.Hour)
			w.silent = []string{"reg2"}
			w.live(2 * time.Hour)
		}, []string{"1m0s started critical", "4h0m0s ended critical"}},
		"restarts": {1, func(w *world) {
			for _, problems := range [][]problem.Problem{{full}, {full}, nil, nil} {
				w.live(2*time.Hour, problems...)
				w.restart(0)
			}
		}, []string{"1m0s started critical", "5h0m0s ended critical"}},
		"a cluster": {3, func(w *world) {
			w.live(time.Hour, full)
			w.members[0] = nil
			w.live(2 * time.Hour)
		}, []string{"1m0s started critical", "2h0m0s ended critical"}},
		"no quorum": {3, func(w *world) {
			w.isStoreDown = true
			w.members[0], w.members[1] = nil, nil
			w.live(time.Hour, full)
			w.isStoreDown = false
			w.live(time.Minute, full)
			w.restart(0)
			w.live(2 * time.Hour)
		}, []string{"1m0s started critical", "2h1m0s ended critical"}},
		"a record from a clock that was ahead": {1, func(w *world) {
			w.stored = []byte(`[{"endpoint":"chat","code":"storage-full","version":1,"at":"2100-01-01T00:00:00Z","severity":"critical","ended":true}]`)
			w.live(time.Hour, full)
		}, []string{"1m0s started critical"}},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, c.members, func(w *world) {
				c.live(w)
				require.Equal(t, c.want, w.messages("chat"))
			})
		})
	}
}

func TestFailingReceiver(t *testing.T) {
	inWorld(t, 1, func(w *world) {
		w.failure = errors.New("connection refused")
		w.live(day, full)
		require.Less(t, w.attempts, 35)
		w.failure = nil
		w.live(time.Hour, full)
		require.Len(t, w.received["chat"], 1)
		require.Equal(t, []string{"1m0s started critical"}, w.messages("other"))
		require.Equal(t, "A disk is full.", w.received["chat"][0].Description)
	})
	inWorld(t, 1, func(w *world) {
		w.failure = webhook.ErrUnconfirmed
		w.live(day, full)
		require.Equal(t, maxUnconfirmed, w.attempts)
	})
}

// A problem comes and goes while members restart and the receiver fails. With a working store,
// the messages must alternate, keep their distance, and finally tell the truth.
func TestModel(t *testing.T) {
	longtest.Skip(t)
	for seed := range seedtest.Range(t, 0, 5) {
		random := rand.New(rand.NewPCG(seed, 0))
		inWorld(t, 3, func(w *world) {
			var problems []problem.Problem
			for range 60 {
				problems = [][]problem.Problem{nil, {full}}[random.IntN(2)]
				w.failure = []error{nil, nil, errors.New("status 500")}[random.IntN(3)]
				w.restart(random.IntN(3))
				w.liveInSteps(time.Duration(random.IntN(30))*10*time.Minute, 10*time.Minute, problems...)
			}
			w.failure = nil
			w.liveInSteps(2*day, time.Hour, problems...)
			for _, received := range w.received {
				isOpen := false
				var announced time.Time
				for _, a := range received {
					require.Equal(t, isOpen, a.Kind != webhook.AlertStarted)
					isOpen = a.Kind != webhook.AlertEnded
					if isOpen {
						require.GreaterOrEqual(t, a.Time.Sub(announced), day)
						announced = a.Time
					}
				}
				require.Equal(t, len(problems) > 0, isOpen)
			}
			require.Len(t, w.received, 2)
		})
	}
}
