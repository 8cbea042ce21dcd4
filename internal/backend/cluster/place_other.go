//go:build !linux

package cluster

func placeOf(string) string { return "" }
