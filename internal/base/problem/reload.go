package problem

import "runtime"

// IfReloadable returns advice that names SIGHUP, or the other advice on Windows, which has no such
// signal.
func IfReloadable(advice, otherwise string) string {
	if runtime.GOOS == "windows" {
		return otherwise
	}
	return advice
}
