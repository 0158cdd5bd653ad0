package founding

import (
	"errors"
	"strings"
	"testing"
	"time"
)

func TestParsePermission(t *testing.T) {
	for text, want := range map[string]string{
		"2027-01-08":                    "2027-01-09T00:00:00Z",
		"2027-01-08T17:00:00Z":          "2027-01-08T17:00:00Z",
		" 2027-01-08T17:00:00Z\r\n":     "2027-01-08T17:00:00Z",
		"2027-01-08t17:00:00.25z":       "2027-01-08T17:00:00Z",
		"2027-01-08T18:00:00+01:00":     "2027-01-08T17:00:00Z",
		"2027-01-08T18:00:00+0100":      "2027-01-08T17:00:00Z",
		"2027-01-08T18:00+01:00":        "2027-01-08T17:00:00Z",
		"2027-01-08 12:00:00-05:00":     "2027-01-08T17:00:00Z",
		"2027-01-08 17:00:00":           "2027-01-08T17:00:00Z",
		"2027-01-08 17:00:00 Z":         "2027-01-08T17:00:00Z",
		"2027-01-08 17:00:00 +0000 UTC": "2027-01-08T17:00:00Z",
	} {
		if got, err := ParsePermission(text); err != nil || got.String() != want {
			t.Errorf("%q: got %v and %v, want %s", text, got, err, want)
		}
	}
	for _, text := range []string{"1h", "true", "08.01.2027", "2027-02-30", "17:00", "1799427600", "$(date)"} {
		if got, err := ParsePermission(text); err == nil {
			t.Errorf("%q is taken for %v", text, got)
		}
	}
}

func TestR51PermissionLastsOnlyInItsLastDay(t *testing.T) {
	now := time.Date(2027, 1, 8, 16, 0, 0, 0, time.UTC)
	for text, want := range map[string]string{
		"":                     "is not set",
		"2027-01-07":           "has passed",
		"2027-01-08T16:00:00Z": "has passed",
		"2027-01-08T16:00:01Z": "",
		"2027-01-08":           "",
		"2027-01-09T16:00:00Z": "",
		"2027-01-09T16:00:01Z": "more than a day ahead",
		"2027-01-09":           "more than a day ahead",
		"9999-12-31":           "more than a day ahead",
	} {
		p, err := ParsePermission(text)
		if err != nil {
			t.Fatal(err)
		}
		if err := p.Check(now); !says(err, want) {
			t.Errorf("%q: got %v, want %q", text, err, want)
		}
	}
}

// says reports whether an error contains a text, or is nil for "".
func says(err error, text string) bool {
	if err == nil || text == "" {
		return err == nil && text == ""
	}
	return strings.Contains(err.Error(), text)
}

func TestR51WhatAPeerAllows(t *testing.T) {
	const founders = "n1, n2"
	permitted := Permission{time.Date(2027, 1, 8, 17, 0, 0, 0, time.UTC)}
	waits := func(w Waiting) Report {
		w.Founders = founders
		return Report{Standing: Unknown, Waiting: &w}
	}
	for name, tt := range map[string]struct {
		peer              Report
		creation, restore string
		wait              time.Duration
	}{
		"waiting":   {waits(Waiting{QuietFor: QuietTime}), "permits no cluster at n2", "", 0},
		"permitted": {waits(Waiting{Permission: permitted}), "", "lets n2 create an empty cluster", 0},
		"just started": {
			waits(Waiting{QuietFor: time.Second}), "permits no cluster", "for only 1s", QuietTime - time.Second,
		},
		"called": {waits(Waiting{Caller: "n4"}), "n4, a member", "n4, a member", QuietTime},
		"called and permitted": {
			waits(Waiting{Caller: "n4", Permission: permitted}), "n4, a member", "lets n2 create", 0,
		},
		"called long ago": {waits(Waiting{Caller: "n4", QuietFor: QuietTime, Permission: permitted}), "", "lets n2", 0},
		"silent":          {Report{Standing: Unknown, Err: errors.New("timeout")}, "not respond", "not respond", 0},
		"member":          {Report{Standing: Taken}, "has the data", "has the data", 0},
		"restored":        {Report{Standing: Vacant}, "has the data", "has the data", 0},
		"older release":   {Report{Standing: Unknown}, "does not wait", "does not wait", 0},
		"another list": {
			Report{Standing: Unknown, Waiting: &Waiting{Founders: "n2, n3", QuietFor: QuietTime}},
			"names n2, n3 at n2", "names n2, n3 at n2", 0,
		},
	} {
		encoded, err := tt.peer.Encode()
		if err != nil {
			t.Fatal(err)
		}
		peer := Report{Name: "n2", Err: tt.peer.Err}
		if peer.Response, err = DecodeResponse(encoded); err != nil {
			t.Fatal(err)
		}
		if err := peer.CheckCreation(founders); !says(err, tt.creation) {
			t.Errorf("%s: a creation gets %v, want %q", name, err, tt.creation)
		}
		err = CheckRestore(founders, []Report{waits(Waiting{QuietFor: time.Hour}), peer}, QuietTime)
		var wait time.Duration
		if early, isEarly := errors.AsType[*NotQuietError](err); isEarly {
			wait = early.Left
		}
		if !says(err, tt.restore) || wait != tt.wait {
			t.Errorf("%s: a restore gets %v and waits %v, want %q and %v", name, err, wait, tt.restore, tt.wait)
		}
	}
}
