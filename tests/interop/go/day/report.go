package main

import (
	"bytes"
	"fmt"
	"slices"
)

type report struct {
	// The seconds for which this program has waited long for a processor.
	Lateness float64  `json:"lateness"`
	Wrong    []string `json:"wrong"`
	// By the measure and the client. Lower is better.
	Figures map[string]map[string]float64 `json:"figures"`
	// One character for the calls of each second: "." quick, "s" slower than a second, "X" failed.
	Timelines map[string]string `json:"timelines"`
	// The number of each error, by the client.
	Errors map[string]map[string]int `json:"errors"`
}

func (r *report) of(measure string) map[string]float64 {
	if r.Figures[measure] == nil {
		r.Figures[measure] = map[string]float64{}
	}
	return r.Figures[measure]
}

func lastFaultEnd() (end float64) {
	for _, fault := range settings.Faults {
		end = max(end, fault[1])
	}
	return end
}

// isCalm returns true if there is no fault at this time, and has been none for `since` seconds.
func isCalm(time, since float64) bool {
	return !slices.ContainsFunc(settings.Faults, func(fault [2]float64) bool { return fault[0] <= time && time < fault[1]+since })
}

// checkHistory returns the first reason why the order of the revisions is no linearization of the successful calls.
func checkHistory(succeeded []call) []string {
	seen, values, revisions := slices.Clone(succeeded), map[int64]string{}, map[string]int64{}
	for _, w := range record.watchers {
		seen = append(seen, w.events...)
	}
	for _, c := range seen {
		if other, isKnown := revisions[c.value]; isKnown && other != c.revision {
			return []string{fmt.Sprintf("%q was written at %d and at %d", c.value, other, c.revision)}
		}
		if other, isKnown := values[c.revision]; isKnown && other != c.value {
			return []string{fmt.Sprintf("revision %d has %q and %q", c.revision, other, c.value)}
		}
		values[c.revision], revisions[c.value] = c.value, c.revision
	}
	for _, c := range succeeded {
		for _, earlier := range succeeded {
			isOlder := earlier.revision > c.revision || c.isPut && earlier.revision == c.revision
			if c.client != serializable && earlier.end < c.start && isOlder {
				return []string{fmt.Sprintf("%+v follows %+v", c, earlier)}
			}
		}
	}
	return nil
}

// addWait counts only the time with a load.
func (r *report) addWait(client string, from, to float64) {
	for measure, time := range map[string]float64{"seconds without service": from, "seconds to recover": max(from, lastFaultEnd())} {
		var wait float64
		for ; time < to; time += 0.25 {
			if isActive(time) {
				wait += 0.25
			}
		}
		r.of(measure)[client] = max(r.of(measure)[client], wait)
	}
}

func (r *report) addCall(c call, succeeded []call) {
	if r.Errors[c.client] == nil {
		r.Errors[c.client], r.Timelines[c.client] = map[string]int{}, string(bytes.Repeat([]byte(" "), int(now())+1))
	}
	line, second := []byte(r.Timelines[c.client]), int(c.start)
	switch {
	case c.err != nil:
		line[second] = 'X'
		r.of("failed calls")[c.client]++
		r.Errors[c.client][c.err.Error()]++
	case c.end > c.start+1 && line[second] != 'X':
		line[second] = 's'
	case line[second] == ' ':
		line[second] = '.'
	}
	r.Timelines[c.client] = string(line)

	served, isOld := now(), false
	for _, other := range succeeded {
		if other.client == c.client && other.instance == c.instance && other.start >= c.start && (other.isPut || !c.isPut) {
			served = min(served, other.end)
		}
		isOld = isOld || other.end+1 < c.start && other.revision > c.revision
	}
	r.addWait(c.client, c.start, served)
	if c.client == serializable && c.err == nil && isOld && isCalm(c.start, 0) {
		r.of("old values")[c.client]++
	}
}

func evaluate(locks []lock, lateness float64) report {
	succeeded := slices.DeleteFunc(slices.Clone(record.calls), func(c call) bool { return c.err != nil })
	r := report{lateness, []string{}, map[string]map[string]float64{}, map[string]string{}, map[string]map[string]int{}}
	r.Wrong = append(append(r.Wrong, record.wrong...), checkHistory(succeeded)...)
	for _, c := range record.calls {
		r.addCall(c, succeeded)
	}
	var last call
	for _, c := range succeeded {
		if c.term > last.term && last.term > 0 && last.start > lastFaultEnd()+10 {
			r.of("elections without a fault")["cluster"]++
		}
		if c.term >= max(last.term, 1) {
			last = c
		}
	}
	for _, w := range record.watchers {
		r.of("ended watches")[w.name] += float64(w.ends)
		var previous float64
		for _, event := range append(w.events, call{end: settings.End}) {
			r.addWait(w.name, previous, event.end)
			previous = event.end
		}
	}
	for _, p := range record.probes {
		servesIn := func(from, to float64) bool {
			return slices.ContainsFunc(succeeded, func(c call) bool {
				return c.client == "JSON" && c.instance == p.instance && from < c.start && c.end < to
			})
		}
		if servesIn(p.start-3, p.start) && servesIn(p.start, p.start+3) {
			r.of("false alarms")[p.client]++
		}
	}
	for _, l := range locks {
		select {
		case <-l.session.Done():
			r.of("lost locks")[l.client]++
		default:
		}
	}
	return r
}
