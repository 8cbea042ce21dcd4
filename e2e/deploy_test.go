//go:build e2e

package e2e

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

// container is a container defined by a file under deploy/: its host name and its command.
type container struct {
	host string
	args []string
	env  []string // NAME=VALUE
}

// deployment holds the containers of one file, and the registry's configuration.
type deployment struct {
	nodes    []container
	registry []container // several registries may share the same nodes
	jobs     []container // periodic jobs
	config   string
	cluster  []string // the registries' names, if they form a Raft cluster
}

// The files in deploy/ work as written, when their commands are run as local processes, with other
// ports and directories. A node or cluster machine is killed during pushes and pulls.
func TestDeploy(t *testing.T) {
	t.Parallel()
	for name, read := range map[string]func(*testing.T) deployment{
		"compose":            composeDeployment,
		"kubernetes single":  func(t *testing.T) deployment { return kubernetesDeployment(t, "../deploy/kubernetes/single.yml") },
		"kubernetes cluster": func(t *testing.T) deployment { return kubernetesDeployment(t, "../deploy/kubernetes/cluster.yml") },
		"chart":              func(t *testing.T) deployment { return chartDeployment(t, "backup.enabled=true") },
		"chart cluster":      func(t *testing.T) deployment { return chartDeployment(t, "backup.enabled=true,cluster.replicas=3") },
		"chart nodes":        func(t *testing.T) deployment { return chartDeployment(t, "backup.enabled=true,nodes=3") },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			read(t).run(t)
		})
	}
}

const inImage = "/var/lib/elliptics-registry" // the data directory inside the image

func (d deployment) run(t *testing.T) {
	config := d.config
	var nodes []*process
	for _, c := range d.nodes {
		port := freePort(t)
		args := here(c.args, t.TempDir(), "0.0.0.0:1025", "127.0.0.1:"+port)
		require.True(t, strings.Contains(config, c.host+":1025:2"), "the registry does not know %s", c.host)
		config = strings.Replace(config, c.host+":1025:2", "127.0.0.1:"+port+":2", 1)
		nodes = append(nodes, start(t, nodeLine, args...))
	}
	var registries []*process
	var files, dirs []string
	data, secret := t.TempDir(), filepath.Join(t.TempDir(), "secret")
	names := make([]string, 0, 2*len(d.cluster)) // pairs of a deployed name and its local address
	for _, name := range d.cluster {
		names = append(names, name, "127.0.0.1:"+freePort(t))
	}
	if len(d.cluster) > 0 {
		filetest.Write(t, secret, must(t, nil, "elliptics-registry", "cluster", "secret"))
	}
	for i, c := range d.registry {
		env := slices.Clone(c.env)
		if len(d.cluster) > 0 {
			data = t.TempDir()
			env = append(env, "REGISTRY_STORAGE_ELLIPTICS_CLUSTERLISTEN="+names[2*i+1])
		}
		file := filepath.Join(t.TempDir(), "config.yml")
		text := strings.Replace(config, "addr: :5000", "addr: 127.0.0.1:"+freePort(t), 1)
		require.NotEqual(t, config, text)
		inThisProcess := strings.NewReplacer(append(names, inImage, data, "/etc/elliptics-registry/cluster.secret", secret, "/run/secrets/cluster", secret, "/etc/elliptics-registry/config.yml", file)...)
		filetest.Write(t, file, inThisProcess.Replace(text))
		args := slices.Clone(c.args)
		for i := range args {
			args[i] = inThisProcess.Replace(args[i])
		}
		cmd := exec.Command(program(t, "elliptics-registry"), args...)
		cmd.Env = append(os.Environ(), env...)
		registries = append(registries, begin(t, registryLine, cmd))
		files, dirs = append(files, file), append(dirs, data)
	}
	for _, p := range registries {
		require.NoError(t, p.await())
	}
	first, last := registries[0].addr, registries[len(registries)-1].addr
	image, out := imageTar(t), t.TempDir()
	must(t, nil, "crane", "push", image, first+"/app:1")
	must(t, nil, "crane", "pull", last+"/app:1", filepath.Join(out, "1.tar"))
	must(t, nil, "elliptics-registry", "health", "--config", files[0])
	for _, c := range d.jobs {
		must(t, nil, "elliptics-registry", here(c.args, dirs[0], "/etc/elliptics-registry/config.yml", files[0])...)
	}
	if len(d.cluster) > 0 {
		registries[1].kill()
	} else if len(nodes) > 0 {
		nodes[1].kill()
	}
	if len(d.cluster)+len(nodes) > 0 {
		must(t, nil, "crane", "push", image, last+"/app:2")
		must(t, nil, "crane", "pull", first+"/app:2", filepath.Join(out, "2.tar"))
	}
}

// here rewrites a container's command to run on this machine.
func here(args []string, data, from, to string) []string {
	args = slices.Clone(args)
	for i := range args {
		args[i] = strings.Replace(strings.Replace(args[i], inImage, data, 1), from, to, 1)
	}
	return args
}

func composeDeployment(t *testing.T) (d deployment) {
	t.Helper()
	b, err := os.ReadFile("../deploy/compose/compose.yml")
	require.NoError(t, err)
	var file struct {
		Services map[string]struct{ Command []string }
	}
	require.NoError(t, yaml.Unmarshal(b, &file))
	args := file.Services["registry"].Command
	machines := slices.IndexFunc(args, func(arg string) bool { return strings.HasPrefix(arg, "${MACHINES:") })
	require.Positive(t, machines)
	d.cluster = []string{"machine1", "machine2", "machine3"}
	args[machines] = strings.Join(d.cluster, ",")
	for range d.cluster {
		d.registry = append(d.registry, container{args: args})
	}
	d.config = filetest.Read(t, "../deploy/container/config.yml")
	return d
}

// renderChart returns what Helm would install with these values.
func renderChart(t *testing.T, values string, flags ...string) string {
	t.Helper()
	dir := t.TempDir()
	must(t, nil, "helm", "package", "../deploy/helm", "--version", "1.0.0", "--destination", dir)
	flags = append(flags, "--kube-version", "1.31", "--set", "generateSecrets=true", "--set", values)
	return must(t, nil, "helm", append([]string{"template", "images", filepath.Join(dir, "elliptics-registry-1.0.0.tgz")}, flags...)...)
}

func chartDeployment(t *testing.T, values string) deployment {
	t.Helper()
	rendered := strings.ReplaceAll(renderChart(t, "auth.enabled=false,"+values), "/var/backups/elliptics-registry", inImage+"-backup")
	file := filetest.Temp(t, "rendered.yml", rendered)
	return kubernetesDeployment(t, file)
}

// unpackChart takes the files that the pods of a rendered chart find in /etc/elliptics-registry,
// and writes them to a directory, so that a registry on this machine can use them.
func unpackChart(t *testing.T, rendered, dir, port string) {
	t.Helper()
	here := strings.NewReplacer("addr: :5000", "addr: 127.0.0.1:"+port, "/etc/elliptics-registry", dir, inImage, filepath.Join(dir, "data"))
	for docs := yaml.NewDecoder(strings.NewReader(rendered)); ; {
		var doc struct {
			Kind string
			Data map[string]string
		}
		err := docs.Decode(&doc)
		if errors.Is(err, io.EOF) {
			return
		}
		require.NoError(t, err)
		for name, content := range doc.Data {
			if doc.Kind == "Secret" {
				b, err := base64.StdEncoding.DecodeString(content)
				require.NoError(t, err)
				content = string(b)
			}
			filetest.Write(t, filepath.Join(dir, name), here.Replace(content))
		}
	}
}

// With the chart's users and rules, anonymous pulls can be enabled, and only the administrator can
// delete.
func TestChartLogins(t *testing.T) {
	t.Parallel()
	port, dir := freePort(t), t.TempDir()
	file := func(name string) string { return filepath.Join(dir, name) }
	unpackChart(t, renderChart(t, "url=http://localhost:"+port+",auth.anonymousPull=true"), dir, port)
	p := start(t, registryLine, "serve", "--config", file("config.yml"))
	password := filetest.Read(t, file("password"))
	image, anonymous, admin := imageTar(t), []string{"DOCKER_CONFIG=" + t.TempDir()}, []string{"DOCKER_CONFIG=" + t.TempDir()}
	must(t, admin, "crane", "auth", "login", p.addr, "-u", "admin", "-p", password)

	_, err := command(t, anonymous, "crane", "push", image, p.addr+"/app:1")
	require.ErrorContains(t, err, "UNAUTHORIZED")
	must(t, admin, "crane", "push", image, p.addr+"/app:1")
	digest := strings.TrimSpace(must(t, anonymous, "crane", "digest", p.addr+"/app:1"))
	_, err = command(t, anonymous, "crane", "delete", p.addr+"/app@"+digest)
	require.ErrorContains(t, err, "UNAUTHORIZED")
	must(t, anonymous, "crane", "pull", p.addr+"/app:1", file("pulled.tar"))
	must(t, admin, "crane", "delete", p.addr+"/app@"+digest)
}

func kubernetesDeployment(t *testing.T, file string) (d deployment) {
	t.Helper()
	b, err := os.ReadFile(file)
	require.NoError(t, err)
	type pod struct {
		Spec struct {
			Containers []struct {
				Args []string
				Env  []struct {
					Name      string
					Value     string
					ValueFrom struct {
						FieldRef struct {
							FieldPath string `yaml:"fieldPath"`
						} `yaml:"fieldRef"`
					} `yaml:"valueFrom"`
				}
			}
		}
	}
	for docs := yaml.NewDecoder(bytes.NewReader(b)); ; {
		var doc struct {
			Kind     string
			Metadata struct{ Name string }
			Data     map[string]string
			Spec     struct {
				ServiceName string `yaml:"serviceName"`
				Replicas    int
				Ordinals    struct{ Start int }
				Template    pod
				JobTemplate struct {
					Spec struct{ Template pod }
				} `yaml:"jobTemplate"`
			}
		}
		err := docs.Decode(&doc)
		if errors.Is(err, io.EOF) {
			return d
		}
		require.NoError(t, err)
		switch doc.Kind {
		case "ConfigMap":
			d.config = doc.Data["config.yml"]
		case "CronJob":
			d.jobs = append(d.jobs, container{args: doc.Spec.JobTemplate.Spec.Template.Spec.Containers[0].Args})
		case "StatefulSet", "Deployment":
			found := doc.Spec.Template.Spec.Containers[0]
			for i := range doc.Spec.Replicas {
				number := strconv.Itoa(doc.Spec.Ordinals.Start + i)
				c := container{host: fmt.Sprintf("%s-%s.%s", doc.Metadata.Name, number, doc.Spec.ServiceName), args: slices.Clone(found.Args)}
				for _, e := range found.Env {
					if e.Value != "" {
						c.env = append(c.env, e.Name+"="+e.Value)
						continue
					}
					require.Equal(t, "metadata.labels['apps.kubernetes.io/pod-index']", e.ValueFrom.FieldRef.FieldPath)
					for i := range c.args {
						c.args[i] = strings.ReplaceAll(c.args[i], "$("+e.Name+")", number)
					}
				}
				if found.Args[0] == "node" {
					d.nodes = append(d.nodes, c)
				} else {
					d.registry = append(d.registry, c)
				}
				if strings.Contains(d.config, "cluster:") {
					if !strings.Contains(d.config, c.host) { // The chart has a Service for each pod.
						c.host, _, _ = strings.Cut(c.host, ".")
					}
					d.cluster = append(d.cluster, c.host)
				}
			}
		}
	}
}

// The crontab has the same commands as the systemd timers. TestDebianPackage runs the commands of
// the timers.
func TestCrontabIsThatOfTheTimers(t *testing.T) {
	b := filetest.Read(t, "../deploy/cron/elliptics-registry")
	words := func(s string) []string { // ignores the order, and the arguments that only silence cron
		list := slices.DeleteFunc(strings.Fields(s), func(w string) bool { return w == "--quiet" })
		slices.Sort(list)
		return list
	}
	line := regexp.MustCompile(`(?m)^[0-9*/ ]+ elliptics-registry  elliptics-registry (.*)$`)
	found := line.FindAllStringSubmatch(b, -1)
	require.Len(t, found, 4)
	require.Contains(t, filetest.Read(t, "../docs/"+backupPage), found[3][0], "the guide has the job without a timer")
	for _, m := range found[:3] {
		job, _, _ := strings.Cut(m[1], " ")
		if job == "export" {
			job = "backup"
		}
		unit := filetest.Read(t, "../deploy/systemd/elliptics-registry-"+job+".service")
		_, command, _ := strings.Cut(unit, "ExecStart=/usr/bin/elliptics-registry ")
		command, _, _ = strings.Cut(command, "\n")
		require.Equal(t, words(command), words(m[1]))
	}
}
