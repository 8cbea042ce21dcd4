//go:build full

package main

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
)

func TestStatusWrapsAtWords(t *testing.T) {
	t.Parallel()
	p := problem.Incomplete.New(strings.Repeat("Something unforeseen happened. ", 6), strings.Repeat("Read the documentation. ", 6))
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		json.NewEncoder(w).Encode(problem.NewStatus([]problem.Problem{p}, []problem.Machine{{}}))
	}))
	defer server.Close()

	piped := clitest.RunProgram(t, nil, "status", server.URL)
	require.Contains(t, piped.Out, p.Cause, "a script gets the cause in one line")
	shown := clitest.Screen{Cols: 60, Rows: 24}.Run(t, nil, "status", server.URL)
	require.Equal(t, strings.Fields(piped.Text()), strings.Fields(strings.Join(shown.Lines, " ")), "the terminal has broken a word")
}
