//go:build e2e

package e2e

import (
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

const (
	goLivePage   = "guide/02-go-live.md"
	peoplePage   = "guide/03-people-and-ci.md"
	everydayPage = "guide/04-everyday-work.md"
	spacePage    = "guide/05-space-and-retention.md"
	backupPage   = "guide/06-back-up-and-watch.md"
	recipesPage  = "recipes/images.md"

	packagedConfig = "/etc/elliptics-registry/config.yml"
)

// guideShell precedes each command of the guide. It answers the prompts, chooses a self-signed
// certificate, and replaces Docker with Podman unless Docker runs. On the server, exported
// variables last until the end of a block, because a reader may open a new shell for each one.
const guideShell = `
cd /root
touch .variables; . ./.variables; trap 'export -p > /root/.variables' EXIT
sudo() { "$@"; }
apt() { dpkg --no-force-confold --no-force-confdef -i /package.deb; systemctl restart elliptics-registry; }
systemctl() { echo "$@" >> /run/systemctl; }
elliptics-registry() {
	if [ "$1" = init ]; then set -- "$@" --tls self-signed --password-stdin; fi
	command elliptics-registry "$@" <<< 's3cr3t of alice'
}
podman() {
	if [ "$1" = login ]; then set -- "$@" --authfile /root/.docker/config.json; fi
	command podman --root /images --runroot /run/images --storage-driver vfs "$@"
}
docker() {
	if [ "$1" = login ]; then set -- "$@" --password-stdin; fi
	if [ -S /run/docker.sock ]; then command docker "$@"; else podman "$@"; fi <<< 's3cr3t of alice'
}
`

// guideReader follows the manual with a server and a laptop, which share only the network.
type guideReader struct {
	t              *testing.T
	server, laptop *host
	registry       *process
}

// goLive follows the guide until alice has pushed an image and set the access rules.
func goLive(t *testing.T) *guideReader {
	r := installServer(t, "/")
	r.follow(goLivePage, "trust")
	r.pushAndSetRules()
	return r
}

// installServer follows the guide until the laptop, which runs the given root file system, has a
// copy of the certificate.
func installServer(t *testing.T, laptopSystem string) *guideReader {
	addDNSRecord(t, publicName, "192.0.2.1")
	openLowPorts(t)
	r := &guideReader{t: t}
	r.server = r.newMachine("/")
	r.follow(goLivePage, "install")

	r.laptop = r.newMachine(laptopSystem)
	r.onLaptop("dpkg-deb -x /package.deb /unpacked; install /unpacked/usr/bin/elliptics-registry /usr/local/bin")
	r.onLaptop("mount -t sysfs sysfs /sys") // Podman looks for cgroups.
	r.laptop.appendTo("/root/cert.pem", r.onServer("cat /etc/elliptics-registry/cert.pem"))
	return r
}

func (r *guideReader) pushAndSetRules() {
	r.buildImage()
	r.follow(goLivePage, "push")

	r.onServer("sed -i '/^policy:/,$d' " + packagedConfig)
	r.server.appendTo(packagedConfig, markedBlock(r.t, peoplePage, "rules"))
	r.onServer("sed -i 's/^  accounts:.*/  " + strings.TrimSpace(markedBlock(r.t, peoplePage, "groups")) + "/' " + packagedConfig)
	r.follow(peoplePage, "reload")
}

func (r *guideReader) newMachine(system string) *host {
	h := newHostFrom(r.t, system)
	copyInto(r.t, h, distFile(r.t, "*_"+runtime.GOARCH+".deb"), "/package.deb")
	copyInto(r.t, h, "/etc/hosts", "/etc/hosts")
	h.run("mount", "-t", "tmpfs", "tmpfs", "/root")
	return h
}

func (h *host) appendTo(file, text string) { h.run("sh", "-c", `printf %s "$0" >> "$1"`, text, file) }

func (r *guideReader) shell(h *host, script string) string {
	r.t.Helper()
	return h.run("env", "-i", "HOME=/root", "PATH=/usr/local/bin:/usr/sbin:/usr/bin", "bash", "-ec", guideShell+script)
}

func (r *guideReader) onLaptop(script string) string {
	r.t.Helper()
	return r.shell(r.laptop, script)
}

// onServer runs a script, and then does what it has asked of systemd.
func (r *guideReader) onServer(script string) string {
	r.t.Helper()
	out := r.shell(r.server, script)
	for call := range strings.Lines(r.server.run("sh", "-c", "cd /run; touch systemctl; cat systemctl; rm systemctl")) {
		r.systemctl(strings.Fields(call))
	}
	return out
}

func (r *guideReader) systemctl(args []string) {
	switch args[0] {
	case "restart":
		if r.registry != nil {
			r.registry.stop()
		}
		var err error
		r.registry, err = launch(r.t, registryLine, r.service(args[1]+".service"))
		require.NoError(r.t, err)
	case "reload":
		reloads := func() int { return strings.Count(r.registry.output(), "reloaded") }
		before := reloads()
		require.NoError(r.t, r.registry.cmd.Process.Signal(syscall.SIGHUP))
		require.Eventually(r.t, func() bool { return reloads() > before }, time.Minute, 50*time.Millisecond)
	case "start":
		out, err := r.service(args[1]).CombinedOutput()
		require.NoError(r.t, err, "%s", out)
	default:
		require.Equal(r.t, []string{"enable", "--now"}, args[:2])
		for _, timer := range args[2:] {
			r.server.run("test", "-f", "/usr/lib/systemd/system/"+timer)
		}
	}
}

// service returns the command of a unit, with the unit's user, log directory, and environment.
func (r *guideReader) service(unit string) *exec.Cmd {
	r.server.run("install", "-d", "-o", "elliptics-registry", "/var/log/elliptics-registry")
	words := slices.Concat(r.server.as("elliptics-registry"), r.server.execStart(unit))
	cmd := exec.Command(words[0], words[1:]...)
	variables := r.server.run("sh", "-c", `touch "$0"; cat "$0"`, "/etc/default/elliptics-registry")
	cmd.Env = append(strings.Fields(variables), "HOME=/var/lib/elliptics-registry")
	return cmd
}

// follow runs each command of a block on the machine that its prompt selects, and returns the
// output. If the block shows output, the commands must print it.
func (r *guideReader) follow(page, name string) string {
	r.t.Helper()
	r.server.run("rm", "-f", "/root/.variables")
	var got, want string
	for line := range strings.Lines(markedBlock(r.t, page, name)) {
		switch prompt, script, _ := strings.Cut(line, " "); prompt {
		case "#":
			got += r.onServer(script)
		case "$":
			got += r.onLaptop(script)
		default:
			want += line
		}
	}
	r.t.Logf("%s, %s:\n%s", page, name, got)
	if want != "" {
		require.Equal(r.t, stableOutput(want), stableOutput(got))
	}
	return got
}

// buildImage gives the local image my-image new content.
func (r *guideReader) buildImage() {
	r.onLaptop("head -c 100000 /dev/urandom > data; tar -cf data.tar data; docker import data.tar my-image")
}

// push pushes a new image, and returns "pushed" or the client's error.
func (r *guideReader) push(login, image string) string {
	r.buildImage()
	return r.onLaptop("docker push -q --creds " + login + " my-image " + publicName + "/" + image + " && printf pushed || true")
}

// addColleague returns the login of the guide's colleague, who has used the invitation.
func (r *guideReader) addColleague() string {
	_, code, _ := strings.Cut(r.follow(peoplePage, "colleague"), "#")
	r.onLaptop("curl -fsS -d password=s3cr3t-of-bob -d code=" + strings.Fields(code)[0] + " https://" + publicName + "/ui/invitation")
	r.follow(peoplePage, "permissions")
	return "bob:s3cr3t-of-bob"
}

// addRobot returns the login of the guide's CI job.
func (r *guideReader) addRobot() string {
	r.follow(peoplePage, "robot")
	return "robot:" + strings.TrimSpace(r.onServer("cat /root/ci-token"))
}

// replaceServer installs the package on a new server, and copies the given paths to it.
func (r *guideReader) replaceServer(paths string) {
	saved := filetest.Temp(r.t, "saved.tar", r.onServer("tar -cP "+paths))
	r.server = r.newMachine("/")
	r.onServer("apt install")
	copyInto(r.t, r.server, saved, "/saved.tar")
	r.onServer("tar -xPf /saved.tar")
}

// savedSettings returns the paths that the guide puts back on a new server.
func (r *guideReader) savedSettings() string {
	step := regexp.MustCompile("Put back `(.+?)` and `(.+?)`").FindStringSubmatch(filetest.Read(r.t, "../docs/"+backupPage))
	return strings.Join(step[1:], " ")
}

// Pages 2 to 6 of the guide take a reader from an empty server to a restored one.
func TestGuide(t *testing.T) {
	if !isolated(t, "ELLIPTICS_DIST="+dist(t)) {
		return
	}
	r := goLive(t)
	r.onLaptop("skopeo inspect --no-creds docker://registry.example.com/public/my-image:1")

	bob := r.addColleague()
	require.Equal(t, "pushed", r.push(bob, "team/app:latest"))
	require.Contains(t, r.push(bob, "public/app:1"), "denied")
	require.Contains(t, r.onLaptop("! skopeo inspect --no-creds docker://registry.example.com/team/app"), "authentication")
	robot := r.addRobot()
	require.Equal(t, "pushed", r.push(robot, "team/app:latest"))
	require.Contains(t, r.push(robot, "public/app:1"), "denied")
	r.follow(peoplePage, "leaver")
	require.NotEqual(t, "pushed", r.push(bob, "home/bob/app:1"))

	require.Contains(t, r.follow(everydayPage, "list"), "team/app")
	require.Contains(t, r.follow(everydayPage, "delete"), "removed image")

	r.server.appendTo(packagedConfig, markedBlock(t, spacePage, "rules"))
	r.laptop.appendTo("/root/config.yml", r.onServer("cat "+packagedConfig))
	require.Contains(t, r.follow(spacePage, "plan"), "pull requests")
	r.follow(spacePage, "reload")
	require.Contains(t, r.onServer("elliptics-registry du"), "of 50 GiB")
	require.Equal(t, "pushed", r.push(robot, "team/app:v1.2.3"))
	require.Contains(t, r.push(robot, "team/app:v1.2.3"), "immutable")
	r.follow(spacePage, "free")

	r.backUp(startMinIO(t))
	requireRestored := func() {
		t.Helper()
		r.onLaptop("skopeo copy --src-creds " + robot + " docker://registry.example.com/team/app:v1.2.3 dir:$(mktemp -d)")
		require.Equal(t, "pushed", r.push(robot, "team/app:latest"))
	}
	r.replaceServer(r.savedSettings() + " /var/backups/elliptics-registry")
	r.follow(backupPage, "restore")
	requireRestored()

	r.replaceServer("/etc/elliptics-registry /var/backups/elliptics-registry")
	r.onServer("sed -i '/^bucket:/,$d' " + packagedConfig)
	r.follow(backupPage, "restore")
	r.follow(backupPage, "import")
	requireRestored()
	r.onLaptop("elliptics-registry status https://registry.example.com")
	r.follow(backupPage, "probe")
}

// backUp sets up the bucket, the exports, and the checks, and tests both backups.
func (r *guideReader) backUp(s3 *s3Server) {
	credentials := strings.NewReplacer(
		"ID=…", "ID="+s3.permanent.id, "KEY=…", "KEY="+s3.permanent.secret, "REGION=…", "REGION="+s3.region,
		"https://s3.example.com", "http://"+s3.addr,
	)
	r.server.appendTo("/etc/default/elliptics-registry", credentials.Replace(markedBlock(r.t, backupPage, "credentials")))
	r.server.appendTo(packagedConfig, markedBlock(r.t, backupPage, "bucket"))
	r.follow(backupPage, "sync")
	r.follow(peoplePage, "reload") // The commands of earlier pages still work.
	r.follow(backupPage, "export")
	r.follow(backupPage, "checks")
	require.Contains(r.t, r.follow(backupPage, "drill"), "team/app")
	require.Contains(r.t, r.follow(backupPage, "test an export"), "team/app")
}

// The everyday recipes work on the registry of the guide.
func TestRecipes(t *testing.T) {
	// The clients are built outside the isolated test, which has no network.
	if os.Getenv(isolatedEnv) == "" {
		isolated(t, "ELLIPTICS_DIST="+dist(t), "HELM="+program(t, "helm"), "ORAS="+program(t, "oras"))
		return
	}
	isolated(t)
	r := goLive(t)
	copyInto(t, r.laptop, os.Getenv("HELM"), "/usr/local/bin/helm")
	copyInto(t, r.laptop, os.Getenv("ORAS"), "/usr/local/bin/oras")
	r.onLaptop("chmod +x /usr/local/bin/{helm,oras}")
	robot := r.addRobot()
	for _, image := range []string{"team/app:latest", "team/app:latest", "team/app:1.0", "team/staging/shop:1.4"} {
		require.Equal(t, "pushed", r.push(robot, image))
	}
	const signature = "application/vnd.example.signature"
	for _, image := range []string{"team/app:1.0", "team/staging/shop:1.4"} {
		r.onLaptop("oras attach --artifact-type " + signature + " registry.example.com/" + image + " data")
	}

	r.onLaptop("helm create shop")
	require.Contains(t, r.follow(recipesPage, "chart"), "Pulled: registry.example.com/team/charts/shop:1.4.0")

	r.follow(recipesPage, "promote")
	require.Contains(t, r.onLaptop("oras discover registry.example.com/team/prod/shop:1.4"), signature)

	require.Contains(t, r.onLaptop("elliptics-registry history https://registry.example.com team/app:latest"), "robot:team-ci")
	require.Equal(t, 4, strings.Count(r.follow(recipesPage, "audit"), "\n"))

	const listUntagged = "elliptics-registry ls https://registry.example.com team/app --untagged"
	r.follow(recipesPage, "clean up")
	require.NotContains(t, r.onLaptop(listUntagged), "sha256:")
	r.follow(recipesPage, "undo")
	require.Contains(t, r.onLaptop(listUntagged), "sha256:")

	r.follow(recipesPage, "copy")
	r.follow(recipesPage, "remove")
	require.Equal(t, "1.0\nlatest\n", r.onLaptop("oras repo tags registry.example.com/team/checkout"))
	require.Contains(t, r.onLaptop("oras discover registry.example.com/team/checkout:1.0"), signature)
	require.NotContains(t, r.onLaptop("oras repo ls registry.example.com"), "team/app")

	// The chart's default rules would take alice's rights away, so the plan ends with status 1.
	r.onLaptop("cp -r /unpacked/usr/share/doc/elliptics-registry/deploy .")
	r.laptop.appendTo("/root/values.yaml", markedBlock(t, "guide/10-kubernetes.md", "first values"))
	plan := strings.TrimSpace(markedCommands(t, "recipes/preview-rules.md", "plan"))
	require.Contains(t, r.onLaptop(plan+" || [ $? = 1 ]"), "alice loses admin")
}
