//go:build e2e

package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature/signaturetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/secrettest"
)

const sharedURL = "https://" + publicName

// twoSites follows docs/recipes/second-site.md in an isolated test.
type twoSites struct {
	t        *testing.T
	hq, dr   *recipeSite
	trust    string     // a file with the certificates of both sites
	admin    string     // the administrator's login
	image    string     // an archive to push
	sections []string   // the recipe's YAML blocks
	commands [][]string // the site, the arguments, and the output of each command that has not run
}

// recipeSite is a server that "init" has set up.
type recipeSite struct {
	*twoSites
	name, address, config string
	env                   []string
	process               *process
}

func TestSecondSite(t *testing.T) {
	program(t, "garage")
	if !isolated(t) {
		return
	}
	r := newTwoSites(t)
	hq, dr := r.hq, r.dr
	hq.setHost(publicName)
	hq.start()
	r.pointNameTo(hq)

	r.asAdmin("team create URL shop")
	r.asAdmin("team add URL shop robot:ci@shop --role developer")
	people := make(map[string]string)
	for _, name := range []string{"bob", "carol", "leaver"} {
		people[name] = r.invite(name)
	}
	personal := "bob:" + r.as(people["bob"], "token create URL --for bob")
	leaversToken := "leaver:" + r.as(people["leaver"], "token create URL --for leaver")
	robot := "token:" + r.asAdmin("token create URL --for robot:ci@shop")
	r.requirePush(robot, "teams/shop/app:1")
	r.requirePush(r.admin, "teams/shop/prod:excepted")
	r.asAdmin("exception add URL teams/shop/prod:excepted --rule production --expires 7d --reason urgent")
	r.requirePull(personal, "teams/shop/prod:excepted")

	token := filetest.Temp(t, "follower.token", r.asAdmin("token create URL --for robot:follower --actions pull"))
	dr.edit("\npolicy:\n", "\n"+r.section(0, token))
	dr.start()
	require.Contains(t, dr.await("follow status", "in sync"), "--logins-only")
	dr.process.stop()
	r.requirePush(robot, "teams/shop/app:late")
	r.asAdmin("user rm URL leaver")
	hq.run("bucket sync")
	hq.process.kill()
	dr.start()

	t.Log("failover")
	r.next("follow promote")
	require.Contains(t, r.next("import"), "restored 2 accounts, 1 team, 3 tokens, and 1 exception\n")
	dr.setHost(publicName)
	dr.restart()
	r.pointNameTo(dr)
	r.requirePush(people["bob"], "teams/shop/app:2")
	r.requirePush(robot, "teams/shop/app:3")
	r.requirePull(personal, "teams/shop/app:1")
	r.requirePull(personal, "teams/shop/prod:excepted")
	r.requireRefused(people["leaver"], leaversToken)
	r.requireRuleApplies(personal)

	changed := "bob:" + secrettest.Password("bob-again")
	r.post(people["bob"], "accounts/password", map[string]string{"current": secrettest.Password("bob"), "password": secrettest.Password("bob-again")})
	r.asAdmin("user rm URL carol")
	newcomer := r.invite("dave")

	t.Log("failback")
	r.next("bucket sync")
	require.NotContains(t, r.next("import"), "to remove it")
	hq.setHost("hq.example.com")
	withoutFollow := filetest.Read(t, hq.config)
	filetest.Write(t, hq.config, withoutFollow+r.section(1, token))
	hq.start()
	r.next("follow failback")
	hq.await("follow status", "the push did not reach the source")
	r.next("follow confirm")
	r.next("bucket sync")
	require.NotContains(t, r.next("import"), "to remove it")
	hq.await("follow status", "in sync")
	r.next("follow status")
	r.next("follow promote")
	r.next("follow failback")
	require.Empty(t, r.commands)
	filetest.Write(t, hq.config, withoutFollow)
	hq.setHost(publicName)
	dr.setHost("dr.example.com")
	r.pointNameTo(hq)
	hq.restart()
	dr.restart()

	r.requirePull(changed, "teams/shop/app:2")
	r.requirePull(changed, "teams/shop/prod:excepted")
	r.requirePush(newcomer, "teams/shop/app:4")
	r.requirePush(robot, "teams/shop/app:5")
	r.requireRefused(people["bob"], personal, people["carol"], people["leaver"])
	dr.await("ls teams/shop/app", "\n5 ")
	dr.await("follow status", "in sync")
}

func newTwoSites(t *testing.T) *twoSites {
	page := strings.ReplaceAll(filetest.Read(t, "../docs/recipes/second-site.md"), "\n   ", "\n")
	r := &twoSites{t: t, image: imageTar(t)}
	for _, m := range regexp.MustCompile("(?s)```yaml\n(.*?)```").FindAllStringSubmatch(filetest.Read(t, "../docs/recipes/second-site.md"), -1) {
		r.sections = append(r.sections, m[1])
	}
	for _, m := range regexp.MustCompile("(?m)^(hq|dr)\\$ elliptics-registry (.*) --config config.yml\n([^$`\n]*\n)?").FindAllStringSubmatch(page, -1) {
		r.commands = append(r.commands, m[1:])
	}
	s3 := startGarage(t)
	s3.admin("bucket create images-hq")
	s3.admin("bucket create images-dr")
	signer := signaturetest.NewSigner(t)
	r.trust = filetest.Temp(t, "trust.pem", "")
	r.hq = r.initSite("hq", "192.0.2.1", s3, signer)
	r.dr = r.initSite("dr", "192.0.2.2", s3, signer)
	must(t, nil, "cp", r.hq.file("htpasswd"), r.dr.file("htpasswd"))
	return r
}

// initSite sets a site up under its own name, with a certificate for both of its names.
func (r *twoSites) initSite(name, address string, s3 *s3Server, signer *signaturetest.Signer) *recipeSite {
	t := r.t
	s := &recipeSite{twoSites: r, name: name, address: address, config: filepath.Join(t.TempDir(), "config.yml")}
	key := s3.createGarageKey(t, name, "--read --write images-"+name, "--read images-hq", "--read images-dr")
	s.env = append(s3.env(key), "SSL_CERT_FILE="+r.trust)
	printed := s.run(fmt.Sprintf("init %s --teams --tls self-signed --bucket s3://images-%s/production", publicName, name))
	if name == "hq" {
		r.admin = "admin:" + printedPassword.FindStringSubmatch(printed)[1]
	}
	s.setHost(name + ".example.com")
	s.run("renew-certificate --new-ca")
	filetest.Write(t, r.trust, filetest.Read(t, r.trust)+filetest.Read(t, s.file("cert.pem")))
	s.edit(`":443"`, `"`+address+`:443"`)
	s.edit(`":80"`, `"`+address+`:80"`)
	s.edit("\npolicy:\n", fmt.Sprintf(`
signatures: [{name: release, file: %s}]
policy:
  pull: [{name: production, repositories: [teams/shop/prod], signers: [release], mode: enforce, exempt: ["robot:follower"], approvers: [admin]}]
`, signer.KeyFile))
	s.edit("  access:\n", "  access:\n"+`    - {name: second site, repositories: ["**"], pull: ["robot:follower"]}`+"\n")
	return s
}

// section returns a YAML block of the recipe, with a token file and a short polling interval.
func (r *twoSites) section(i int, tokenFile string) string {
	block := r.sections[i]
	indent, _, _ := strings.Cut(block, "follow:")
	block = strings.ReplaceAll("\n"+block, "\n"+indent, "\n")
	return regexp.MustCompile(`/etc/\S+`).ReplaceAllString(block, tokenFile+"\n    check: 200ms")
}

// next runs the next command of the recipe, which must begin with want, and returns its output.
func (r *twoSites) next(want string) string {
	r.t.Helper()
	site, args, shown := r.commands[0][0], r.commands[0][1], r.commands[0][2]
	r.commands = r.commands[1:]
	require.True(r.t, strings.HasPrefix(args, want), args)
	out := map[string]*recipeSite{"hq": r.hq, "dr": r.dr}[site].run(args)
	r.t.Logf("%s$ %s\n%s", site, args, out)
	require.Contains(r.t, out, shown)
	return out
}

func (r *twoSites) pointNameTo(active *recipeSite) {
	hosts := fmt.Sprintf("127.0.0.1 localhost\n%s hq.example.com\n%s dr.example.com\n%s %s\n", r.hq.address, r.dr.address, active.address, publicName)
	require.NoError(r.t, os.WriteFile("/etc/hosts", []byte(hosts), 0))
}

func (s *recipeSite) file(name string) string { return filepath.Join(filepath.Dir(s.config), name) }

func (s *recipeSite) edit(old, replacement string) {
	text := filetest.Read(s.t, s.config)
	require.Contains(s.t, text, old)
	filetest.Write(s.t, s.config, strings.Replace(text, old, replacement, 1))
}

func (s *recipeSite) setHost(name string) {
	s.edit(regexp.MustCompile(`  host: .*`).FindString(filetest.Read(s.t, s.config)), "  host: https://"+name)
}

func (s *recipeSite) start() {
	s.process = startWith(s.t, s.env, registryLine, "serve", "--config", s.config)
}

func (s *recipeSite) restart() {
	s.process.stop()
	s.start()
}

func (s *recipeSite) try(args string) (string, error) {
	return command(s.t, s.env, "elliptics-registry", append(strings.Fields(args), "--config", s.config)...)
}

func (s *recipeSite) run(args string) string {
	s.t.Helper()
	out, err := s.try(args)
	require.NoError(s.t, err)
	return out
}

// await repeats a command until its output contains a text, other than in "not in sync".
func (s *recipeSite) await(args, text string) (out string) {
	s.t.Helper()
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(200 * time.Millisecond) {
		out, _ = s.try(args) // "follow status" fails unless it is in sync.
		if strings.Contains(out, text) && !strings.Contains(out, "not "+text) {
			return out
		}
		require.True(s.t, time.Now().Before(deadline), "no %q in: %s", text, out)
	}
}

// clientEnv returns the variables of a client with a login of the form USER:PASSWORD.
func (r *twoSites) clientEnv(login string) []string {
	user, password, _ := strings.Cut(login, ":")
	file := loginFile(r.t, publicName, user, password)
	return []string{"SSL_CERT_FILE=" + r.trust, "DOCKER_CONFIG=" + filepath.Dir(file), "REGISTRY_AUTH_FILE=" + file}
}

// as runs a command by URL, and returns the secret or the link that it prints.
func (r *twoSites) as(login, args string) string {
	r.t.Helper()
	out := must(r.t, r.clientEnv(login), "elliptics-registry", strings.Fields(strings.Replace(args, "URL", sharedURL, 1))...)
	return regexp.MustCompile(`ellreg_\w+|https://\S+#\w+`).FindString(out)
}

func (r *twoSites) asAdmin(args string) string {
	r.t.Helper()
	return r.as(r.admin, args)
}

// post submits a form of the web pages.
func (r *twoSites) post(login, action string, fields map[string]string) {
	body, err := json.Marshal(fields)
	require.NoError(r.t, err)
	args := []string{"--fail-with-body", "--cacert", r.trust, "--json", string(body), sharedURL + "/ui/" + action}
	if login != "" {
		args = append(args, "--user", login)
	}
	must(r.t, nil, "curl", args...)
}

// invite creates a developer of the team, and returns the login.
func (r *twoSites) invite(name string) string {
	link := r.asAdmin("user invite URL " + name + " --team shop --role developer")
	r.post("", "invitation", map[string]string{"code": link, "password": secrettest.Password(name)})
	return name + ":" + secrettest.Password(name)
}

func (r *twoSites) requirePush(login, image string) {
	r.t.Helper()
	must(r.t, r.clientEnv(login), "crane", "push", r.image, publicName+"/"+image)
}

func (r *twoSites) pull(login, image string) error {
	_, err := command(r.t, r.clientEnv(login), "skopeo", "copy", "docker://"+publicName+"/"+image, "dir:"+r.t.TempDir())
	return err
}

func (r *twoSites) requirePull(login, image string) {
	r.t.Helper()
	require.NoError(r.t, r.pull(login, image))
}

func (r *twoSites) requireRefused(logins ...string) {
	r.t.Helper()
	for _, login := range logins {
		require.ErrorContains(r.t, r.pull(login, "teams/shop/app:1"), "invalid username/password")
	}
}

// requireRuleApplies shows that only its exception lets the unsigned image pass.
func (r *twoSites) requireRuleApplies(login string) {
	r.t.Helper()
	must(r.t, r.clientEnv(r.admin), "crane", "mutate", publicName+"/teams/shop/app:1", "--label", "other=image", "--tag", publicName+"/teams/shop/prod:other")
	require.ErrorContains(r.t, r.pull(login, "teams/shop/prod:other"), "not signed")
}
