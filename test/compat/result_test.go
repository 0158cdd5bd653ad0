//go:build upgrade

package compat

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strconv"
	"strings"
)

// result is the outcome of a request or a command.
type result struct {
	status int // HTTP status or exit code
	header http.Header
	text   string // body or standard output
	value  any    // text as JSON, or nil
	stderr string
}

// textResult decodes a text if it is JSON. Several values in a row become an array.
func textResult(text string) result {
	r := result{text: text}
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.UseNumber()
	var values []any
	for {
		var value any
		err := decoder.Decode(&value)
		if err == io.EOF {
			break
		}
		if err != nil { // a text for people
			return r
		}
		values = append(values, value)
	}
	if len(values) == 1 {
		r.value = values[0]
	} else if len(values) > 1 {
		r.value = values
	}
	return r
}

// field returns a part of the result: "text", a header, or a path into the JSON such as "holders.0.token".
func (r result) field(path string) (text string, exists bool) {
	if path == "text" {
		return strings.TrimSpace(r.text), true
	}
	if header := r.header.Get(path); header != "" {
		return header, true
	}
	value := r.value
	for key := range strings.SplitSeq(path, ".") {
		switch v := value.(type) {
		case map[string]any:
			value = v[key]
		case []any:
			i, err := strconv.Atoi(key)
			if err != nil || i >= len(v) {
				return "", false
			}
			value = v[i]
		default:
			return "", false
		}
	}
	return fmt.Sprint(value), value != nil
}

// meets checks an expectation such as "409,code=lock_held".
func (r result) meets(expectation string) bool {
	conditions := strings.Split(expectation, ",")
	for _, condition := range conditions[1:] {
		path, want, _ := strings.Cut(condition, "=")
		if got, exists := r.field(path); !exists || got != want {
			return false
		}
	}
	return conditions[0] == strconv.Itoa(r.status)
}

var (
	// Programs use the values of stableHeaders. Of opaqueHeaders, only the presence is compared.
	stableHeaders = regexp.MustCompile(`^(Content-Type|Allow|Cache-Control|Www-Authenticate|X-Consul-Knownleader)$`)
	opaqueHeaders = regexp.MustCompile(`^(Lockd-.*|X-Consul-.*|X-Request-Id|Location|Retry-After|Content-Disposition)$`)
)

// addResult adds what a program can use of a result. Texts for people are left out.
func (f facts) addResult(label string, r result) {
	f[label+" status"] = strconv.Itoa(r.status)
	for name := range r.header {
		if stableHeaders.MatchString(name) {
			f[label+" header "+name] = r.header.Get(name)
		} else if opaqueHeaders.MatchString(name) {
			f[label+" header "+name] = "present"
		}
	}
	if r.value != nil {
		f.addJSON(label, "", r.value)
	}
	f.addMetrics(r.text)
}

var (
	metricType   = regexp.MustCompile(`(?m)^# TYPE (lockd_\w+) (\w+)$`)
	metricSample = regexp.MustCompile(`(?m)^(lockd_\w+)\{(.*)\} `)
	metricLabel  = regexp.MustCompile(`(\w+)="(?:[^"\\]|\\.)*"`)
)

// addMetrics adds the names, types and labels of lockd's metrics in a text.
func (f facts) addMetrics(text string) {
	for _, m := range metricType.FindAllStringSubmatch(text, -1) {
		f["metric "+m[1]] = m[2]
	}
	for _, sample := range metricSample.FindAllStringSubmatch(text, -1) {
		for _, label := range metricLabel.FindAllStringSubmatch(sample[2], -1) {
			f["metric "+sample[1]+" label "+label[1]] = "present"
		}
	}
}

// auditResult returns the audit lines in a log, as an object with the last line of each action and outcome.
func auditResult(log string) result {
	lines := make(map[string]any)
	for text := range strings.Lines(log) {
		line, _ := textResult(text).value.(map[string]any)
		if line["action"] != nil && line["outcome"] != nil {
			lines[fmt.Sprint(line["action"], "/", line["outcome"])] = line
		}
	}
	return result{value: lines}
}
