package httpapi

import (
	"strconv"
	"strings"

	"github.com/go-json-experiment/json"

	"lockd/internal/audit"
)

// auditedGrant is an element of the deprecated field "released".
type auditedGrant struct {
	LeaseID string `json:"lease_id"`
	Token   uint64 `json:"token"`
}

// deprecatedAuditFields returns the fields that programs written for v0.1.0 read from the line with an outcome. They
// are copied from the entry's target, request and result. A malformed request gets none, because its values may have
// other types than these programs expect.
func (rt *route) deprecatedAuditFields(e *audit.Entry) map[string]any {
	var request struct {
		Reason string `json:"reason"`
		Token  uint64 `json:"token"`
		Add    uint64 `json:"add"`
		Node   string `json:"node"`
		Force  string `json:"force"`
	}
	var result struct {
		Released []auditedGrant `json:"released"`
		Change   string         `json:"change"`
		Kind     string         `json:"kind"`
		State    string         `json:"state"`
	}
	if !decodesInto(e.Request, &request) || !decodesInto(e.Result, &result) {
		return nil
	}
	fields := make(map[string]any)
	if strings.HasPrefix(rt.path, groupPathPattern) {
		group, err := strconv.ParseUint(e.Target, 10, 64)
		if err != nil {
			return nil
		}
		fields["group"] = group
	}
	switch rt.action {
	case "force_release":
		if !strings.HasPrefix(rt.path, lockPathPattern) {
			return nil // of a lease, which v0.1.0 could not release by force
		}
		fields["namespace"], fields["lock"], _ = strings.Cut(e.Target, "/")
		fields["reason"] = request.Reason
		fields["released"] = append([]auditedGrant{}, result.Released...) // never null
		if request.Token != 0 {
			fields["token"] = request.Token
		}
	case "add_groups":
		fields["add"] = request.Add
	case "remove_group": // has only the group and the change
	case "remove_node":
		fields["target_node"], fields["force"] = e.Target, request.Force == "true"
	case "drain_node", "undrain_node":
		fields["target_node"] = e.Target
	case "lead":
		fields["target_node"] = request.Node
	case "cancel_change":
		fields["change"] = e.Target
		if e.Result != nil {
			fields["kind"], fields["state"] = result.Kind, result.State
		}
	default:
		return nil
	}
	if result.Change != "" {
		fields["change"] = result.Change
	}
	return fields
}

// decodesInto decodes a JSON document, which may be absent, and reports whether it fits the type of v.
func decodesInto(document []byte, v any) bool {
	return len(document) == 0 || json.Unmarshal(document, v) == nil
}
