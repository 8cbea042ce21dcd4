package local_test

import (
	"testing"

	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

func TestContract(t *testing.T) {
	_, inside, _ := open(t, node.SyncNone)
	kvtest.Contract(t, inside)
}

func TestRevisions(t *testing.T) {
	_, inside, outside := open(t, node.SyncNone)
	kvtest.CheckRevisions(t, inside, inside)
	kvtest.CheckRevisions(t, inside, outside)
}
