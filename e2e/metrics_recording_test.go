//go:build e2e

package e2e

import (
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// film is a recording of a registry's metrics, as Prometheus would have scraped them. The recording
// uses simulated time. Afterwards, the alerts of deploy/monitoring are evaluated on the recording.
type film struct {
	t       *testing.T
	address string // the metrics endpoint
	rules   string // the file of the alerts
	step    time.Duration
	steps   int
	lasting bool              // assume that a group that is slow now stays slow until the next scrape
	series  map[string]string // the values of each series so far, in promtool's notation
	moments map[string]moment
	checks  []map[string]any
}

// moment maps a real timestamp in a series to the recording's simulated time.
type moment struct{ real, played float64 }

var (
	alerts            = "../deploy/monitoring/alerts.yml"
	recommendedAlerts = "../deploy/monitoring/recommended.yml"
	metricName        = regexp.MustCompile(`elliptics_registry_[a-z_]+`)
	metricLine        = regexp.MustCompile(`(?m)^(elliptics_registry_[a-z_]+)(?:\{(.*)\})? (\S+)$`)
)

func newFilm(t *testing.T, address string, step time.Duration) *film {
	return &film{t: t, address: address, rules: alerts, step: step, series: map[string]string{}, moments: map[string]moment{}}
}

// take scrapes the metrics, and repeats their values for the given number of steps.
func (f *film) take(steps int) {
	f.t.Helper()
	watched := metricName.FindAllString(filetest.Read(f.t, f.rules), -1)
	now := map[string]string{`up{job="elliptics-registry"}`: "0"}
	if resp, err := registrytest.New(f.t, "http://"+f.address).Try(http.MethodGet, "/metrics", nil); resp.Response != nil {
		require.Equal(f.t, http.StatusOK, resp.StatusCode)
		require.NoError(f.t, err)
		now[`up{job="elliptics-registry"}`] = "1"
		for _, m := range metricLine.FindAllStringSubmatch(resp.Text(), -1) {
			if slices.Contains(watched, m[1]) {
				series := fmt.Sprintf(`%s{job="elliptics-registry",%s}`, m[1], m[2])
				now[series] = f.value(m[1], series, m[3])
			}
		}
	}
	for name := range now {
		if _, known := f.series[name]; !known && f.steps > 0 {
			f.series[name] = fmt.Sprintf("_x%d ", f.steps)
		}
	}
	for name, value := range now {
		f.series[name] += fmt.Sprintf("%sx%d ", value, steps-1)
	}
	for name := range f.series {
		if _, there := now[name]; !there {
			f.series[name] += fmt.Sprintf("_x%d ", steps)
		}
	}
	f.steps += steps
}

// value returns a series' value for the recording, with timestamps converted to simulated time.
func (f *film) value(metric, series, text string) string {
	v, err := strconv.ParseFloat(text, 64)
	require.NoError(f.t, err, series)
	switch {
	case strings.HasSuffix(metric, "_timestamp_seconds"):
		m := f.moments[series]
		if m.real != v {
			m = moment{v, f.now().Seconds() - (float64(time.Now().UnixMilli())/1000 - v)}
			f.moments[series] = m
		}
		v = m.played
	case f.lasting && metric == "elliptics_registry_group_lag_seconds" && v > 0:
		return fmt.Sprintf("%f+%f", v, f.step.Seconds())
	}
	return strconv.FormatFloat(v, 'f', -1, 64)
}

// now returns the simulated time of the next step.
func (f *film) now() time.Duration { return time.Duration(f.steps) * f.step }

// fires expects exactly these specific alerts to fire at the latest step. RegistryHasProblem is
// ignored, because the registry's grace periods do not pass in simulated time.
func (f *film) fires(names ...string) { f.firesWith(`alertname!="RegistryHasProblem"`, names...) }

// firesWith expects exactly these alerts among those that a label matcher selects.
func (f *film) firesWith(matcher string, names ...string) {
	samples := []map[string]any{}
	for _, name := range names {
		samples = append(samples, map[string]any{"labels": `{alertname="` + name + `"}`, "value": 1})
	}
	f.checks = append(f.checks, map[string]any{
		"expr":      `group by (alertname) (ALERTS{alertstate="firing",` + matcher + `})`,
		"eval_time": (f.now() - f.step).String(), "exp_samples": samples,
	})
}

// play evaluates the alerts with promtool.
func (f *film) play() {
	f.t.Helper()
	rules, err := filepath.Abs(f.rules)
	require.NoError(f.t, err)
	input := []map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(f.series)) {
		input = append(input, map[string]string{"series": name, "values": strings.TrimSpace(f.series[name])})
	}
	b, err := yaml.Marshal(map[string]any{
		"rule_files": []string{rules}, "evaluation_interval": f.step.String(),
		"tests": []any{map[string]any{"interval": f.step.String(), "input_series": input, "promql_expr_test": f.checks}},
	})
	require.NoError(f.t, err)
	file := filepath.Join(f.t.TempDir(), "film.yml")
	require.NoError(f.t, os.WriteFile(file, b, 0o600))
	if _, err := command(f.t, nil, "promtool", "test", "rules", file); err != nil {
		f.t.Errorf("%v\n%s", err, b)
	}
}
