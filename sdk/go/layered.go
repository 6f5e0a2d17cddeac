package confman

// layered is an immutable map whose changed versions share most of their memory. Changes collect in
// a small map, which is merged into a new base when its size exceeds the square root of the base's.
type layered[T any] struct {
	base   map[string]*T
	recent map[string]*T // nil hides an entry of base
	origin *byte         // identifies base
	size   int
}

func (m *layered[T]) get(key string) *T {
	if m.recent != nil {
		if value, ok := m.recent[key]; ok {
			return value
		}
	}
	return m.base[key]
}

func (m *layered[T]) each(visit func(key string, value *T)) {
	for key, value := range m.base {
		if _, isHidden := m.recent[key]; !isHidden {
			visit(key, value)
		}
	}
	for key, value := range m.recent {
		if value != nil {
			visit(key, value)
		}
	}
}

// with returns the map after the changes, in which nil deletes a key.
func (m layered[T]) with(changes map[string]*T) layered[T] {
	if len(changes) == 0 {
		return m
	}
	next := layered[T]{m.base, make(map[string]*T, len(m.recent)+len(changes)), m.origin, m.size}
	for key, value := range m.recent {
		next.recent[key] = value
	}
	for key, value := range changes {
		if m.get(key) != nil {
			next.size--
		}
		if next.recent[key] = value; value != nil {
			next.size++
		}
	}
	if n := len(next.recent); n <= len(m.base)/n {
		return next
	}
	base := make(map[string]*T, next.size)
	next.each(func(key string, value *T) { base[key] = value })
	return layered[T]{base, nil, new(byte), next.size}
}

// changesSince returns the sorted keys that were added, replaced or deleted.
func (m *layered[T]) changesSince(old *layered[T]) []string {
	changed, candidates := map[string]bool{}, []map[string]*T{m.recent, old.recent}
	if m.origin != old.origin {
		candidates = append(candidates, m.base, old.base)
	}
	for _, entries := range candidates {
		for key := range entries {
			if m.get(key) != old.get(key) {
				changed[key] = true
			}
		}
	}
	return sortedKeys(changed)
}
