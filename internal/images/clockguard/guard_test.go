package clockguard_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images/clockguard"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
)

const day = imagestest.Day

// machine runs one registry process at a time.
type machine struct {
	*imagestest.Registry
	guard *clockguard.Guard
}

func newMachine(t *testing.T) *machine {
	m := &machine{Registry: imagestest.NewRegistry(t, imagestest.NewMemStore(1))}
	m.guard = clockguard.New(m.Store)
	m.takeLease()
	return m
}

func (m *machine) takeLease() {
	require.NoError(m.T, m.DB().Records().Save(m.T.Context(), db.CollectorLeaseKey, nil))
}

// run restarts the registry after a gap, and lets it run.
func (m *machine) run(gap, uptime time.Duration) {
	require.NoError(m.T, m.guard.Flush(m.T.Context()))
	m.Advance(gap)
	m.guard = clockguard.New(m.Store)
	require.NoError(m.T, m.guard.Update(m.T.Context()))
	m.Advance(uptime)
}

func TestWaitsCountUptime(t *testing.T) {
	type session struct {
		gap     time.Duration
		minutes time.Duration
		want    string
	}
	for name, sessions := range map[string][]session{
		"a short stop":                  {{59 * time.Minute, 0, "runs"}},
		"a pause adds up":               {{61 * time.Minute, 30, "pauses"}, {50 * time.Minute, 29, "pauses"}, {0, 1, "runs"}},
		"a wrong clock during a pause":  {{day, 59, "pauses"}, {365 * day, 59, "pauses"}, {0, 1, "runs"}},
		"a correction during a pause":   {{365 * day, 30, "pauses"}, {-365 * day, 29, "pauses"}, {0, 1, "runs"}},
		"short sessions":                {{day, 50, "pauses"}, {day, 50, "pauses"}, {day, 20, "runs"}, {day, 50, "pauses"}},
		"tolerated skew":                {{-9 * time.Minute, 0, "runs"}},
		"a refusal adds up":             {{-day, 20, "refuses"}, {0, 9, "refuses"}, {0, 1, "runs"}, {-day, 29, "refuses"}},
		"the clock reaches the lease":   {{-20 * time.Minute, 11, "runs"}},
		"a correction during a refusal": {{-day, 20, "refuses"}, {day, 0, "runs"}, {-day, 29, "refuses"}},
	} {
		t.Run(name, func(t *testing.T) {
			m := newMachine(t)
			for i, s := range sessions {
				m.run(s.gap, s.minutes*time.Minute)
				require.Equal(t, s.want != "runs", m.guard.IsPaused(t.Context()), "session %d", i)
				require.Equal(t, s.want == "refuses", m.guard.State(t.Context()).WhyRefused() != "", "session %d", i)
			}
		})
	}
}

func TestNewStorageRefusesChangesUnderAnOldClock(t *testing.T) {
	m := &machine{Registry: imagestest.NewRegistry(t, imagestest.NewMemStore(1))}
	m.guard = clockguard.New(m.Store)
	require.NoError(t, m.DB().Records().Save(t.Context(), db.CollectorCursorKey, nil))
	m.run(-14*day, time.Minute)
	require.NotEmpty(t, m.guard.State(t.Context()).WhyRefused())
	m.run(0, 29*time.Minute)
	require.Empty(t, m.guard.State(t.Context()).WhyRefused(), "the refusal is limited")
	m.takeLease()
	m.run(0, 0)
	require.Empty(t, m.guard.State(t.Context()).WhyRefused(), "a lease takes the cursor's place")
}

func (m *machine) requireDowntime(want time.Time) {
	m.T.Helper()
	require.NoError(m.T, m.guard.Update(m.T.Context()))
	since, err := m.guard.Downtime(m.T.Context())
	require.NoError(m.T, err)
	require.WithinDuration(m.T, want, since, 2*time.Second)
}

func TestSecondStopKeepsTheStartOfDowntime(t *testing.T) {
	for _, secondStop := range []time.Duration{30 * time.Hour, 3 * day} {
		m := newMachine(t)
		stopped := m.Now
		m.run(35*day, 30*time.Minute)
		m.run(secondStop, 23*time.Hour)
		m.requireDowntime(stopped)
		m.Advance(time.Hour)
		m.requireDowntime(time.Time{})
	}
}

func TestDowntimeOfAnEarlierReleaseIsKept(t *testing.T) {
	m := newMachine(t)
	stopped := m.Now.Add(-35 * day).UTC()
	require.NoError(t, m.DB().Records().Save(t.Context(), db.DowntimeKey, []byte(stopped.Format(time.RFC3339))))
	m.run(0, 23*time.Hour)
	m.requireDowntime(stopped)
	m.Advance(time.Hour)
	m.requireDowntime(time.Time{})
}

func TestAnotherRegistryFinishesTheWaitForPulls(t *testing.T) {
	m := newMachine(t)
	stopped := m.Now
	m.run(0, 35*day)
	require.NoError(t, clockguard.New(m.Store).Update(t.Context()))
	m.requireDowntime(stopped)
	m.Advance(day)
	m.requireDowntime(time.Time{})
}
