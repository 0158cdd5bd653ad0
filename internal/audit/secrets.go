package audit

import (
	"encoding/json"
	"regexp"

	"lockd/internal/redact"
)

// jsonString matches each string of a valid JSON document, including the names of members.
var jsonString = regexp.MustCompile(`"(?:[^"\\]|\\.)*"`)

// redactJSON hides the secrets in each string of a valid JSON document. It decodes the string first, because an escape
// could disguise a secret. The rest of the document stays as it is.
func redactJSON(document []byte) []byte {
	return jsonString.ReplaceAllFunc(document, func(quoted []byte) []byte {
		var text string
		if err := json.Unmarshal(quoted, &text); err != nil {
			return []byte(`"(malformed)"`)
		}
		hidden := redact.Secrets(text)
		if hidden == text {
			return quoted
		}
		encoded, _ := json.Marshal(hidden) // every string has a JSON form
		return encoded
	})
}
