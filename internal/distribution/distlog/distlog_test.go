package distlog_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/sirupsen/logrus"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distlog"
)

func TestHandler(t *testing.T) {
	var out bytes.Buffer
	logger := logrus.New()
	logger.SetOutput(&out)
	logger.SetFormatter(&logrus.JSONFormatter{})
	logger.SetLevel(logrus.WarnLevel)
	log := slog.New(distlog.Handler(logger)).With("node", "a").WithGroup("disk").With("free", 5)
	log.Info("too quiet")
	require.Empty(t, out.String())
	log.Error("full", "error", errors.New("no space"), "within", 8*time.Second)
	var entry map[string]any
	require.NoError(t, json.Unmarshal(out.Bytes(), &entry))
	delete(entry, "time")
	require.Equal(t, map[string]any{"level": "error", "msg": "full", "node": "a", "disk.free": 5.0, "disk.error": "no space", "disk.within": "8s"}, entry)
}
