package failure

import (
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// In a history, "ok" is a success, "refused" calls Fail, "missing" calls FailIfSuspect,
// "judged" calls FailIfRulesChanged, and a duration is a pause. A trailing "*" repeats a failure
// three times in a minute.
func TestRegressions(t *testing.T) {
	for history, want := range map[string]bool{
		"refused*":                               false,
		"other refused*":                         false,
		"ok refused refused refused":             false,
		"ok refused*":                            true,
		"ok refused* other":                      true,
		"ok refused* ok":                         false,
		"ok refused* ok refused":                 false,
		"ok refused* 5m":                         false,
		"ok 160h refused*":                       true,
		"ok 200h refused*":                       false,
		"ok restart refused*":                    true,
		"ok missing*":                            false,
		"ok restart missing*":                    true,
		"ok restart restart missing*":            true,
		"ok restart ok missing*":                 false,
		"ok restart missing* ok":                 false,
		"ok restart ok missing restart missing*": false,
		"ok suspect missing*":                    true,
		"ok judged*":                             false,
		"ok restart judged*":                     false,
		"change judged*":                         false,
		"ok change judged*":                      true,
		"ok change ok judged*":                   false,
		"ok restart change restart judged*":      true,
		"ok change 200h judged*":                 false,
		"ok change missing*":                     false,
		"suspect missing*":                       false,
	} {
		synctest.Test(t, func(t *testing.T) {
			r, habit := NewRegressions(limits, nil), HabitOf("a", "b")
			var saved []byte
			repeat := strings.NewReplacer("refused*", "refused 30s refused 30s refused", "missing*", "missing 30s missing 30s missing", "judged*", "judged 30s judged 30s judged")
			for step := range strings.FieldsSeq(repeat.Replace(history)) {
				switch step {
				case "ok":
					r.Succeed(habit, time.Now())
				case "other":
					r.Succeed(HabitOf("ab"), time.Now())
				case "refused":
					r.Fail(habit, "", "")
				case "missing":
					r.FailIfSuspect(habit, "", "")
				case "judged":
					r.FailIfRulesChanged(habit, "", "")
				case "change":
					r.RulesChanged()
				case "suspect":
					r.Suspect(habit)
				case "restart":
					if snapshot, hasChanged := r.Snapshot(); hasChanged {
						saved = snapshot
					}
					r = NewRegressions(limits, saved)
				default:
					pause, err := time.ParseDuration(step)
					require.NoError(t, err)
					time.Sleep(pause)
				}
			}
			require.Equal(t, want, len(r.Persistent()) > 0, history)
		})
	}
}

// Neither a damaged snapshot nor concurrent traffic makes a habit fail that has never worked.
func TestRegressionsNeedASuccess(t *testing.T) {
	garbage := make([]byte, 8*maxHabits+3)
	_, _ = rand.NewChaCha8([32]byte{}).Read(garbage)
	r := NewRegressions(Limits{Count: 1, Quiet: time.Hour}, garbage)
	var clients sync.WaitGroup
	for client := range 4 {
		clients.Go(func() {
			for i := range 5000 {
				r.Succeed(HabitOf("works", strconv.Itoa(client*i)), time.Now())
				r.Fail(HabitOf("garbage", strconv.Itoa(client*i)), "", "")
			}
		})
	}
	clients.Wait()
	require.True(t, r.table.IsEmpty())
	snapshot, _ := r.Snapshot()
	require.LessOrEqual(t, len(snapshot), 8*maxHabits)
}

func TestBusyRegistryKeepsMostHabits(t *testing.T) {
	const habits = 5700
	r := NewRegressions(limits, nil)
	for i := range habits {
		r.Succeed(HabitOf("read", strconv.Itoa(i*i)), time.Now())
	}
	snapshot, _ := r.Snapshot()
	require.Greater(t, len(snapshot)/8, habits*9/10)
}
