package main

import "time"

// Period holds the times just before and just after an event.
type Period struct {
	From  time.Time `json:"from"`
	Until time.Time `json:"until"`
}

// writePromoted writes a former follower. Nobody has pulled its promoted image, so only the time of
// the owner record tells retention since when that image is unused.
func writePromoted(program, dir string) Contents {
	s := startSource(program, dir)
	defer s.stop()
	configure(dir, s.connect(configFirst+followConfig))
	w := new(writer)
	stop := w.start(program, dir)
	w.image("library/hello", "1.0", "pushed before the promotion")
	s.image("shop/app", "1.0", "promoted")
	awaitCounts(program, dir, FollowCounts{Repositories: 1, Tags: 1})

	time.Sleep(5 * time.Second) // separates the promotion from the pushes
	w.found.Promotion = &Period{From: time.Now().UTC()}
	output(program, dir, "follow", "promote", "--config", "registry.yml", "hq", "hq/shop/app")
	w.found.Promotion.Until = time.Now().UTC()
	w.answer("/v2/hq/shop/app/tags/list", true)
	stop()
	configure(dir, configFirst)
	return w.found
}
