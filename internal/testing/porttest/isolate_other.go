//go:build !linux

package porttest

import "testing"

// Isolate skips a test that listens on all addresses, because only Linux has network namespaces.
func Isolate(t *testing.T) bool {
	t.Helper()
	t.Skip("this test listens on all addresses, which needs a network namespace")
	return false
}
