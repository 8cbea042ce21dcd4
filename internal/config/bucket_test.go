package config_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
)

func TestDistributionsS3SectionIsTranslated(t *testing.T) {
	_, err := config.Load(file(t, "version: 0.1\nstorage:\n  s3: {bucket: images, rootdirectory: /old, region: eu, regionendpoint: 'https://s3.example.com', secretkey: S3CRET}\n"))
	require.ErrorContains(t, err, `"bucket: {url: s3://images/elliptics-registry, endpoint: https://s3.example.com, region: eu}"`)
	require.ErrorContains(t, err, `"import s3://images/old"`)
	require.NotContains(t, err.Error(), "S3CRET")
}

func TestShortHistoryIsRefused(t *testing.T) {
	_, err := config.Load(file(t, embedded+"bucket: {url: s3://images, history: 0s}\n"))
	require.ErrorContains(t, err, "bucket.history: must be at least 1d")
}

func TestHistoryIsExplainedInDays(t *testing.T) {
	for value, want := range map[string]string{"7 days": "such as 30d", "7": "such as 7d"} {
		_, err := config.Load(file(t, embedded+"bucket: {url: s3://images, history: "+value+"}\n"))
		require.ErrorContains(t, err, want)
	}
}

func TestDistributionsS3VariablesAreTranslatedOnce(t *testing.T) {
	for name, value := range map[string]string{"BUCKET": "images", "REGIONENDPOINT": "minio:9000", "SECURE": "false", "SECRETKEY": "S3CRET"} {
		t.Setenv("REGISTRY_STORAGE_S3_"+name, value)
	}
	_, err := config.Load(file(t, embedded))
	require.ErrorContains(t, err, `"bucket: {url: s3://images/elliptics-registry, endpoint: http://minio:9000}"`)
	require.NotContains(t, err.Error(), "\n")
	require.NotContains(t, err.Error(), "S3CRET")
}
