//go:build e2e

package chart

import (
	"encoding/base64"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature/signaturetest"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

const (
	configDir = "/etc/elliptics-registry/"
	dataDir   = "/var/lib/elliptics-registry"
	extraDir  = "/etc/extra/" // stands for a mount from extraVolumeMounts
)

// release holds the rendered objects by kind and name, as in "Secret/registry-users".
type release map[string]object

type object struct {
	Kind     string
	Metadata struct{ Name string }
	Data     map[string]string
	Spec     struct {
		VolumeClaimTemplates []object `yaml:"volumeClaimTemplates"`
		Template             struct {
			Metadata struct{ Annotations map[string]string }
			Spec     struct {
				Volumes    []volume
				Containers []struct {
					VolumeMounts []mount `yaml:"volumeMounts"`
				}
			}
		}
	}
}

type mount struct {
	Name      string
	MountPath string `yaml:"mountPath"`
}

type volume struct {
	Projected struct {
		Sources []struct {
			Secret struct {
				Name  string
				Items []struct{ Key, Path string }
			}
		}
	}
}

// render runs "helm template" with a file for each of the values.
func render(t *testing.T, values []string) release {
	helm := exec.CommandContext(t.Context(), "helm", "template", "registry", "../../deploy/helm", "--set", "fullnameOverride=registry,generateSecrets=true")
	for _, text := range values {
		helm.Args = append(helm.Args, "-f", filetest.Temp(t, "values.yaml", text))
	}
	var messages strings.Builder
	helm.Stderr = &messages
	out, err := helm.Output()
	require.NoError(t, err, messages.String())
	r := release{}
	for document := range strings.SplitSeq(string(out), "\n---\n") {
		var o object
		require.NoError(t, yaml.Unmarshal([]byte(document), &o))
		r[o.Kind+"/"+o.Metadata.Name] = o
	}
	return r
}

func (r release) secret(t *testing.T, name, key string) string {
	value, err := base64.StdEncoding.DecodeString(r["Secret/"+name].Data[key])
	require.NoError(t, err)
	require.NotEmpty(t, value, "the Secret %s has no %s", name, key)
	return string(value)
}

// settings writes the files that the pod mounts, and loads its configuration.
func (r release) settings(t *testing.T) *config.Settings {
	dir, volume := t.TempDir(), t.TempDir()
	for _, v := range r["StatefulSet/registry"].Spec.Template.Spec.Volumes {
		for _, source := range v.Projected.Sources {
			for _, item := range source.Secret.Items {
				filetest.Write(t, filepath.Join(dir, item.Path), r.secret(t, source.Secret.Name, item.Key))
			}
		}
	}
	signed := signaturetest.Cases()[0].Sign(t, registrytest.Config("{}").Descriptor)
	text := strings.NewReplacer(
		configDir, dir+"/",
		dataDir, volume,
		"./registry-data", volume, // The volume is the container's working directory.
		extraDir+"cosign.pub", signaturetest.NewSigner(t).KeyFile,
		extraDir+"company-ca.pem", signed.CA,
		extraDir+"tsa.pem", signed.TSA,
		extraDir+"trusted_root.json", signed.TrustedRoot,
	).Replace(r["ConfigMap/registry"].Data["config.yml"])
	settings := servertest.Load(t, filetest.Write(t, filepath.Join(dir, "config.yml"), text))
	require.Equal(t, volume, settings.Storage.Embedded, "the images must be on the pod's volume")
	settings.Config.Log.AccessLog.Disabled = true
	useLoopback(t, settings.Config)
	return settings
}

// useLoopback replaces every address that the registry would listen on or connect to.
func useLoopback(t *testing.T, c *config.Config) {
	require.Empty(t, c.Follow, "give the sources an address on loopback")
	other := httptest.NewServer(http.NotFoundHandler())
	t.Cleanup(other.Close)
	c.HTTP.Addr = "127.0.0.1:0"
	c.HTTP.Debug.Addr = "127.0.0.1:0"
	c.HTTP.Host = other.URL
	for i := range c.Mirror.Registries {
		c.Mirror.Registries[i].URL = other.URL
	}
	for i := range c.Notifications.Endpoints {
		c.Notifications.Endpoints[i].URL = other.URL
	}
	for i := range c.Auth.OIDC {
		c.Auth.OIDC[i].Issuer = other.URL
	}
	if c.Proxy.RemoteURL != "" {
		c.Proxy.RemoteURL = other.URL
	}
	if c.Bucket.URL != "" {
		bucket := s3test.NewServer(t).Options
		c.Bucket.Endpoint = bucket.Endpoint
		c.Bucket.Region = bucket.Region
		c.Bucket.Credentials = bucket.Credentials
	}
}
