package wrangler

// RateLimit is a binding that counts calls by key.
type RateLimit struct {
	Name      string
	Namespace any `json:"namespace_id"` // a string or a number
	Simple    struct{ Limit, Period int }
}

// moveUnsafeRateLimits rewrites the older spelling, an entry of unsafe.bindings with the type "ratelimit".
func moveUnsafeRateLimits(keys map[string]any) {
	unsafe, _ := keys["unsafe"].(map[string]any)
	bindings, _ := unsafe["bindings"].([]any)
	limits, isList := keys["ratelimits"].([]any)
	if len(bindings) == 0 || (!isList && keys["ratelimits"] != nil) {
		return
	}
	var others []any
	for _, entry := range bindings {
		if b, _ := entry.(map[string]any); b["type"] == "ratelimit" {
			delete(b, "type")
			limits = append(limits, b)
		} else {
			others = append(others, entry)
		}
	}
	keys["ratelimits"], unsafe["bindings"] = limits, others
}
