package main

import (
	"encoding/json"
	"net/http"
	"time"
)

const (
	// offeredTeam owns the namespace of the same name, outside the teams' prefix.
	offeredTeam = "billing"
	// teamsConfig is part of the section "policy".
	teamsConfig = "  teams: {prefix: teams, namespaces: [" + offeredTeam + "], retention: true, immutable: true, webhooks: [\"" + hookOrigin + "\"]}\n"
	// hookOrigin gets no event while the store is filled. A test receives its events as a proxy.
	hookOrigin = "http://hooks.invalid"
)

// Teams describes what the teams in a store permit.
type Teams struct {
	Members []Permissions `json:"members"`
	Robots  []RobotToken  `json:"robots"`
	// Movable says, for each tag of teams/payments/released, whether the team's rules let it move.
	Movable map[string]bool `json:"movable"`
	Webhook Webhook         `json:"webhook"`
	// Chat is the URL of the webhook "chat" of offeredTeam, which has the format "chat".
	Chat string `json:"chat"`
}

// Webhook describes the webhook "deploy" of the team "payments".
type Webhook struct {
	URL    string `json:"url"`
	Header string `json:"header"`
	Value  string `json:"value"`
	Secret string `json:"secret"`
}

// Permissions says what an account may do in a repository.
type Permissions struct {
	Name       string `json:"name"`
	Secret     string `json:"secret"`
	Repository string `json:"repository"`
	MayPull    bool   `json:"may_pull"`
	MayPush    bool   `json:"may_push"`
}

// RobotToken is the token of a team's robot.
type RobotToken struct {
	Secret  string    `json:"secret"`
	For     string    `json:"for"`
	Expires time.Time `json:"expires"`
	Valid   bool      `json:"valid"`
}

// manageTeams creates two teams. After they have reached the bucket, it removes one of them, and
// demotes or removes members of the other.
func (w *writer) manageTeams(program, dir string) {
	const (
		kept, removed   = "payments", "closed"
		robot, replaced = "robot:ci@" + kept, "robot:replaced@" + kept
	)
	admin := &writer{base: w.base, name: administrator}
	for _, team := range []string{kept, removed} {
		admin.post(http.StatusOK, "/ui/teams/create", fields{"team": team, "lead": user})
		w.image("teams/"+team+"/app", "1.0", "of the team "+team)
	}
	developer := admin.createAccount("developer")
	reader := admin.createAccount("reader")
	former := admin.createAccount("former")
	w.setRole(removed, developer.name, "developer")
	for _, member := range []string{developer.name, reader.name, former.name, robot, replaced} {
		w.setRole(kept, member, "developer")
	}
	validToken := w.robotToken(robot)
	validToken.Valid = true
	endedToken := w.robotToken(replaced)
	syncBucket(program, dir)

	admin.post(http.StatusOK, "/ui/teams/remove", fields{"team": removed})
	w.setRole(kept, reader.name, "reader")
	for _, member := range []string{former.name, replaced} {
		w.post(http.StatusOK, "/ui/teams/remove-member", fields{"team": kept, "member": member})
	}
	w.setRole(kept, replaced, "reader") // The new robot must not inherit the token.

	w.found.Teams = &Teams{
		Members: []Permissions{
			developer.permissions("teams/" + kept + "/app"),
			developer.permissions("teams/" + removed + "/app"),
			reader.permissions("teams/" + kept + "/app"),
			former.permissions("teams/" + kept + "/app"),
		},
		Robots: []RobotToken{validToken, endedToken},
	}
	client := &writer{base: w.base}
	client.page("/ui/team/"+kept, "namespace", "members", "robots")
	w.found.BackedUpPages = append(w.found.BackedUpPages, client.found.Pages...)
}

// manageTeamRetention creates offeredTeam, and replaces its retention rule after the first one has
// reached the bucket. Neither rule matches a tag, so the images stay at any age.
func (w *writer) manageTeamRetention(program, dir string) {
	admin := &writer{base: w.base, name: administrator}
	admin.post(http.StatusOK, "/ui/teams/create", fields{"team": offeredTeam, "lead": user})
	w.image(offeredTeam+"/app", "1.0", "of the team "+offeredTeam)
	w.setRule(fields{"name": "builds", "tags": []string{"old-*"}, "pushed": "1d"})
	syncBucket(program, dir)
	w.setRule(fields{
		"name": "builds", "repositories": []string{"app"}, "tags": []string{"ci-*"}, "except": []string{"ci-main"},
		"newest": 3, "pushed": "7d", "pulled": "30d",
	})

	client := &writer{base: w.base}
	client.page("/ui/team/"+offeredTeam, "namespace")
	client.page("/ui/team/"+offeredTeam+"/retention", "rules", "version", "by", "starts")
	w.found.BackedUpPages = append(w.found.BackedUpPages, client.found.Pages...)
}

// manageTeamImmutability gives the team "payments" two rules, and removes one of them after it has
// reached the bucket.
func (w *writer) manageTeamImmutability(program, dir string) {
	w.found.Teams.Movable = map[string]bool{"v1": false, "v1-rc": true, "stable": true}
	for tag := range w.found.Teams.Movable {
		w.image("teams/payments/released", tag, "released")
	}
	w.post(http.StatusOK, "/ui/teams/immutable/add", fields{
		"team": "payments", "name": "releases", "repositories": []string{"released"}, "tags": []string{"v*"}, "except": []string{"*-rc"},
	})
	w.post(http.StatusOK, "/ui/teams/immutable/add", fields{"team": "payments", "name": "removed", "tags": []string{"stable"}})
	syncBucket(program, dir)
	w.post(http.StatusOK, "/ui/teams/immutable/remove", fields{"team": "payments", "name": "removed"})

	client := &writer{base: w.base}
	client.page("/ui/team/payments/immutable", "rules")
	w.found.BackedUpPages = append(w.found.BackedUpPages, client.found.Pages...)
}

// manageTeamWebhooks does the same with two webhooks, whose patterns match no push.
func (w *writer) manageTeamWebhooks(program, dir string) {
	hook := Webhook{URL: hookOrigin + "/deploy?site=1", Header: "X-Deploy-Key", Value: "a stored value"}
	add := func(name string) []byte {
		return w.post(http.StatusCreated, "/ui/teams/webhooks/add", fields{
			"team": "payments", "name": name, "url": hook.URL, "actions": []string{"push"}, "repositories": []string{"deployed"},
			"tags": []string{"v*"}, "header": hook.Header, "header_value": hook.Value,
		})
	}
	var added struct{ Secret string }
	check(json.Unmarshal(add("deploy"), &added))
	hook.Secret = added.Secret
	w.found.Teams.Webhook = hook
	add("removed")
	syncBucket(program, dir)
	w.post(http.StatusOK, "/ui/teams/webhooks/remove", fields{"team": "payments", "name": "removed"})

	client := &writer{base: w.base}
	client.page("/ui/team/payments/webhooks", "webhooks")
	w.found.BackedUpPages = append(w.found.BackedUpPages, client.found.Pages...)
}

// addChatWebhook gives offeredTeam a webhook for a chat, whose patterns match no push.
func (w *writer) addChatWebhook() {
	w.found.Teams.Chat = hookOrigin + "/chat"
	w.post(http.StatusCreated, "/ui/teams/webhooks/add", fields{
		"team": offeredTeam, "name": "chat", "url": w.found.Teams.Chat, "format": "chat", "actions": []string{"push"}, "repositories": []string{"deployed"},
	})
}

// setRule previews and saves a retention rule of offeredTeam.
func (w *writer) setRule(rule fields) {
	rule["team"] = offeredTeam
	var preview struct{ Save fields }
	check(json.Unmarshal(w.post(http.StatusOK, "/ui/teams/retention/preview", rule), &preview))
	w.post(http.StatusOK, "/ui/teams/retention/save", preview.Save)
}

func (w *writer) setRole(team, member, role string) {
	w.post(http.StatusOK, "/ui/teams/add", fields{"team": team, "member": member, "role": role})
}

func (w *writer) robotToken(robot string) (token RobotToken) {
	check(json.Unmarshal(w.post(http.StatusCreated, "/ui/tokens/create", fields{"for": robot}), &token))
	return token
}

func (w *writer) permissions(repository string) Permissions {
	pull, _ := w.send(http.MethodGet, "/v2/"+repository+"/tags/list", "", nil)
	push, _ := w.send(http.MethodPost, "/v2/"+repository+"/blobs/uploads/", "", nil)
	return Permissions{
		Name: w.name, Secret: w.secret, Repository: repository,
		MayPull: pull.StatusCode == http.StatusOK, MayPush: push.StatusCode == http.StatusAccepted,
	}
}
