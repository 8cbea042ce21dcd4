//go:build !unix

package procs

func read() (usage, bool) { return usage{}, false }
