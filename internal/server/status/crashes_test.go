package status

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
)

func TestCrashLoop(t *testing.T) {
	for history, want := range map[string]int{
		"crash crash crash":                       0,
		"crash crash crash crash":                 1,
		"99h crash 6m crash 6m crash 6m crash 6m": 1,
		"crash 9h crash 9h crash 9h crash":        0,
		"crash crash crash crash crash 26m":       0,
		"crash crash crash crash restart":         0,
		"restart restart restart restart":         0,
	} {
		synctest.Test(t, func(t *testing.T) {
			m := &Monitor{settings: &config.Settings{Storage: config.Parameters{Embedded: t.TempDir()}}}
			stop := m.recordStart(func() bool { return true })
			for step := range strings.FieldsSeq(history) {
				if pause, err := time.ParseDuration(step); err == nil {
					time.Sleep(pause)
					continue
				}
				if step == "restart" {
					stop()
				}
				m = &Monitor{settings: m.settings}
				stop = m.recordStart(func() bool { return true })
			}
			list, err := m.crashProblems(t.Context())
			require.NoError(t, err)
			require.Len(t, list, want, history)
		})
	}
}
