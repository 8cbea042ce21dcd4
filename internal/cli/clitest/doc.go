// Package clitest runs commands in tests, either in the process of the test or as child processes,
// and provides the registries that tests of several subjects use. Only the tests in
// cmd/elliptics-registry import it.
package clitest
