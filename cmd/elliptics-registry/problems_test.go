package main

import (
	"testing"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/stabletest"
)

func problemCodes() (codes []string) {
	for _, kind := range problem.Kinds() {
		codes = append(codes, kind.Code)
	}
	return codes
}

func TestProblemsAreStable(t *testing.T) { stabletest.Check(t, "problems", problemCodes()) }
