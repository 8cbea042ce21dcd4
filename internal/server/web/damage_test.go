package web

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

func TestPagesReportADamagedList(t *testing.T) {
	const warning = "This page may be incomplete"
	s := newSite(t)
	s.build("layer", "1")
	require.NotContains(t, s.expect(http.StatusOK, "/ui/repository/app"), warning)

	for _, list := range []string{db.CatalogList, db.TagsList("app")} {
		require.NoError(t, s.storage.Write(t.Context(), 1, list, kv.Write{Data: [][]byte{[]byte("noise")}, Append: true}))
	}
	for _, path := range []string{"/ui/", "/ui/repository/app", "/ui/space"} {
		_, document := s.get(path, "Accept", "application/json")
		require.Contains(t, document, "is damaged", path)
		require.Contains(t, s.expect(http.StatusOK, path), warning, path)
	}
}
