// Package problemtest checks the problems that a running registry reports.
package problemtest

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/secrettest"
)

// timeout is how long a problem may take to appear or to disappear on a busy machine.
const timeout = 90 * time.Second

// Registry holds the address and credentials with which a test queries a running registry's status.
type Registry struct {
	URL            string       // the registry's base URL, including any path prefix
	User, Password string       // an administrator's login; empty if authentication is off
	Path           string       // default: /ui/status
	Client         *http.Client // default: http.DefaultClient
}

// Rehearse tests that a problem's advice works. It waits until the registry reports a problem with
// the code, calls remedy, and waits until the problem is gone. remedy should do what the problem
// advises.
func (r Registry) Rehearse(t testing.TB, code string, remedy func(problem.Problem)) {
	t.Helper()
	remedy(r.Await(t, code))
	r.await(t, code+" does not disappear", func(status problem.Status) bool { return find(status, code) == nil })
}

// Await waits until the registry reports a problem with the code, and returns that problem.
func (r Registry) Await(t testing.TB, code string) problem.Problem {
	t.Helper()
	status := r.await(t, code+" does not appear", func(status problem.Status) bool { return find(status, code) != nil })
	p := *find(status, code)
	require.NotEqual(t, ".", p.Cause, "%s has no cause", code)
	require.NotEqual(t, ".", p.Remedy, "%s has no remedy", code)
	t.Logf("%s %s %v: %s %s", p.Severity, p.Code, p.Machines, p.Cause, p.Remedy)
	return p
}

// RequireHealthy requires that the registry has no problem right now other than a nearly full disk.
func (r Registry) RequireHealthy(t testing.TB) {
	t.Helper()
	status := r.Status(t)
	require.True(t, isHealthy(status), "problems: %+v", status.Problems)
}

// isHealthy reports whether a status has no problems. It ignores a nearly full disk, because free
// space depends on the machine that runs the test.
func isHealthy(status problem.Status) bool {
	return !slices.ContainsFunc(status.Problems, func(p problem.Problem) bool { return p.Code != "storage-nearly-full" })
}

// ClaimsHealth reports whether the registry responds with a status that has no problem other than a
// nearly full disk.
func (r Registry) ClaimsHealth(t testing.TB) bool {
	t.Helper()
	status, err := r.get(t)
	return err == nil && isHealthy(status)
}

// AwaitHealthy waits until the registry reports no problem other than a nearly full disk.
func (r Registry) AwaitHealthy(t testing.TB) {
	t.Helper()
	r.await(t, "the registry is not healthy", isHealthy)
}

// Status returns the current status.
func (r Registry) Status(t testing.TB) problem.Status {
	t.Helper()
	status, err := r.get(t)
	require.NoError(t, err)
	return status
}

// find returns the problem with the code, or nil. It looks among the notices only if the code is
// defined as a notice.
func find(status problem.Status, code string) *problem.Problem {
	list := status.Problems
	if slices.Contains(problem.Kinds(), problem.Kind{Code: code, Severity: problem.Notice}) {
		list = status.Notices
	}
	if i := slices.IndexFunc(list, func(p problem.Problem) bool { return p.Code == code }); i >= 0 {
		return &list[i]
	}
	return nil
}

// await polls the status until done returns true, and fails the test after the timeout. It ignores
// failed requests, because a remedy may restart the registry.
func (r Registry) await(t testing.TB, message string, done func(problem.Status) bool) problem.Status {
	t.Helper()
	for deadline := time.Now().Add(timeout); ; time.Sleep(100 * time.Millisecond) {
		status, err := r.get(t)
		if err == nil && done(status) {
			return status
		}
		require.True(t, time.Now().Before(deadline), "%s; problems: %+v; error: %v", message, status.Problems, err)
	}
}

func (r Registry) get(t testing.TB) (status problem.Status, err error) {
	t.Helper()
	client := registrytest.New(t, r.URL).Via(cmp.Or(r.Client, http.DefaultClient)).As(r.User, r.Password)
	response, err := client.TryExpect(http.StatusOK, http.MethodGet, cmp.Or(r.Path, "/ui/status"), nil, "Accept", "application/json")
	if err != nil {
		return status, err
	}
	err = json.Unmarshal(response.Content, &status)
	secrettest.CheckLog(t, "the status", fmt.Sprint(status))
	return status, err
}
