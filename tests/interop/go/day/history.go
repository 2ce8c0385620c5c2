package main

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sort"
	"sync"
)

// A state is a value of the key, which is unique, and the revision of its put.
type state struct {
	revision int64
	value    string
}

func stateOf(revision int64, padded []byte) state {
	return state{revision, string(bytes.TrimSpace(padded))}
}

// A call is the result of an action. `tests/process/tests/never_worse/report.rs` describes the exported fields.
type call struct {
	identity
	Action   string  `json:"action"`
	Start    float64 `json:"start"`
	End      float64 `json:"end"`
	Error    string  `json:"error,omitempty"`
	Member   *int    `json:"member,omitempty"`
	Revision int64   `json:"revision,omitempty"`
	// The state that a successful put or read has seen.
	state *state
}

// The record has everything that the clients have seen.
var record struct {
	sync.Mutex
	calls    []*call
	watchers []*watcher
	wrong    []string
	// The client of each held lock, by its key.
	holders sync.Map
}

func (c *client) unfinishedCall(action string, start float64) *call {
	return &call{identity: c.identity, Action: action, Start: start, End: settings.End + settings.Overtime, Error: "unfinished"}
}

func (c *call) finish(end float64, err error) {
	c.End = end
	c.Error = ""
	if err != nil {
		c.Error = err.Error()
	}
}

func addCall(c *call) {
	record.Lock()
	defer record.Unlock()
	record.calls = append(record.calls, c)
}

func (c *client) addFailure(action string, err error) {
	failure := c.unfinishedCall(action, now())
	failure.finish(now(), err)
	addCall(failure)
}

func addWrong(format string, values ...any) {
	record.Lock()
	defer record.Unlock()
	record.wrong = append(record.wrong, fmt.Sprintf(format, values...))
}

// successes returns the successful puts and reads in the order of their ends. The caller locks the record.
func successes() []*call {
	calls := slices.DeleteFunc(slices.Clone(record.calls), func(c *call) bool { return c.state == nil })
	slices.SortFunc(calls, func(a, b *call) int { return cmp.Compare(a.End, b.End) })
	return calls
}

// find returns the first event at or after a revision, or nil.
func (w *watcher) find(revision int64) *event {
	index := sort.Search(len(w.events), func(index int) bool { return w.events[index].revision >= revision })
	if index == len(w.events) {
		return nil
	}
	return &w.events[index]
}

func watchesAreCurrent() bool {
	record.Lock()
	defer record.Unlock()
	var newest int64
	for _, c := range successes() {
		newest = max(newest, c.state.revision)
	}
	return !slices.ContainsFunc(record.watchers, func(w *watcher) bool { return w.find(newest) == nil })
}

// checkStates verifies that calls and watches have seen the same writes, each at one revision.
func checkStates(calls []*call) error {
	seen := map[state]bool{}
	for _, c := range calls {
		seen[*c.state] = true
	}
	for _, w := range record.watchers {
		for _, e := range w.events {
			seen[e.state] = true
		}
	}
	delete(seen, state{})
	values := map[int64]string{}
	revisions := map[string]int64{}
	for _, s := range slices.SortedFunc(maps.Keys(seen), func(a, b state) int { return cmp.Compare(a.revision, b.revision) }) {
		if other, isKnown := revisions[s.value]; isKnown {
			return fmt.Errorf("%q was written at %d and at %d", s.value, other, s.revision)
		}
		if other, isKnown := values[s.revision]; isKnown {
			return fmt.Errorf("revision %d has %q and %q", s.revision, other, s.value)
		}
		values[s.revision] = s.value
		revisions[s.value] = s.revision
		for _, w := range record.watchers {
			if e := w.find(s.revision); e != nil && e.revision != s.revision && !e.followsGap {
				return fmt.Errorf("%v has no event for the write at %d", w.identity, s.revision)
			}
		}
	}
	return nil
}

// checkOrder verifies that the order of the revisions is a linearization of the calls.
func checkOrder(calls []*call) error {
	// The highest revision of the calls before each position.
	highest := []int64{0}
	for index, c := range calls {
		highest = append(highest, max(highest[index], c.state.revision))
		earlier := highest[sort.Search(index, func(other int) bool { return calls[other].End >= c.Start })]
		if c.Action == "Read" && c.state.revision < earlier || c.Action == "Put" && c.state.revision <= earlier {
			return fmt.Errorf("%v: a %s at %.2f s has revision %d after %d", c.identity, c.Action, c.Start, c.state.revision, earlier)
		}
	}
	return nil
}

// addDeliveries adds a call for each watch and second. It starts with the response to a put, and ends with its event.
func addDeliveries(calls []*call) {
	var next float64
	for _, c := range calls {
		if c.Action != "Put" || c.End < next {
			continue
		}
		next = c.End + 0.9
		for _, w := range record.watchers {
			delivery := w.unfinishedCall("Event", c.End)
			if e := w.find(c.state.revision); e != nil {
				delivery.finish(max(c.End, e.arrival), nil)
			}
			record.calls = append(record.calls, delivery)
		}
	}
}

// finalReport leaves the record locked, so that the remaining streams cannot change it.
func finalReport(lateness float64) map[string]any {
	record.Lock()
	calls := successes()
	wrong := append([]string{}, record.wrong[:min(len(record.wrong), 3)]...)
	for _, err := range []error{checkStates(calls), checkOrder(calls)} {
		if err != nil {
			wrong = append(wrong, err.Error())
		}
	}
	addDeliveries(calls)
	return map[string]any{"lateness": lateness, "wrong": wrong, "calls": record.calls}
}
