package confman

import (
	"fmt"
	"time"
)

// ServiceOptions says how Service.Pick chooses. The zero value is round robin over all instances.
type ServiceOptions struct {
	// Weighted chooses instances in proportion to their weights. An instance with the weight 0 is
	// chosen only if all have it.
	Weighted bool
	// Zone chooses only instances of this zone, as long as it has a usable one.
	Zone string
	// AvoidFor is how long Pick avoids an instance after ReportFailure. 0 means 30 s.
	AvoidFor time.Duration
}

// Pick returns the instances in turn, or as ServiceOptions says. It sends no request.
func (s *Service) Pick() (Instance, error) {
	list := s.Instances()
	if len(list) == 0 && !s.hasAnswer.Load() {
		return Instance{}, fmt.Errorf("service %s has %w: no server has answered yet", s.name,
			ErrNoInstances)
	} else if len(list) == 0 {
		return Instance{}, fmt.Errorf("service %s has %w", s.name, ErrNoInstances)
	}
	if avoided := s.stillAvoided(); len(avoided) > 0 {
		list = narrow(list, func(i *Instance) bool { return avoided[i.ID].IsZero() })
	}
	if s.options.Weighted {
		list = narrow(list, func(i *Instance) bool { return i.Weight > 0 })
	}
	if s.options.Zone != "" {
		list = narrow(list, func(i *Instance) bool { return i.Zone == s.options.Zone })
	}
	if s.options.Weighted && list[0].Weight > 0 {
		return s.pickByWeight(list), nil
	}
	return list[s.turn.Add(1)%uint64(len(list))], nil
}

// narrow returns the wanted instances, or all if none is wanted.
func narrow(list []Instance, isWanted func(*Instance) bool) []Instance {
	count := 0
	for i := range list {
		if isWanted(&list[i]) {
			count++
		}
	}
	if count == 0 || count == len(list) {
		return list
	}
	wanted := make([]Instance, 0, count)
	for i := range list {
		if isWanted(&list[i]) {
			wanted = append(wanted, list[i])
		}
	}
	return wanted
}

// pickByWeight is smooth weighted round robin: each instance earns its weight in every turn, and
// the one with the most credit pays for all.
func (s *Service) pickByWeight(list []Instance) Instance {
	s.picking.Lock()
	defer s.picking.Unlock()
	unchanged := len(s.credits) == len(list)
	for i := 0; unchanged && i < len(list); i++ {
		unchanged = s.credits[i].id == list[i].ID
	}
	if !unchanged {
		earned := map[string]int{}
		for _, c := range s.credits {
			earned[c.id] = c.amount
		}
		s.credits = make([]credit, len(list))
		for i := range list {
			s.credits[i] = credit{list[i].ID, earned[list[i].ID]}
		}
	}
	best, total := 0, 0
	for i := range list {
		total += list[i].Weight
		if s.credits[i].amount += list[i].Weight; s.credits[i].amount > s.credits[best].amount {
			best = i
		}
	}
	s.credits[best].amount -= total
	return list[best]
}

type credit struct {
	id     string
	amount int
}

// ReportFailure makes Pick avoid an instance for ServiceOptions.AvoidFor. If all instances are
// avoided, Pick uses them all.
func (s *Service) ReportFailure(instance Instance) {
	s.avoiding.Lock()
	defer s.avoiding.Unlock()
	avoided := s.unexpired()
	for _, known := range s.Instances() {
		if known.ID == instance.ID || (instance.ID == "" && known.Address() == instance.Address()) {
			avoided[known.ID] = s.stream.client.now().Add(s.options.AvoidFor)
		}
	}
	s.avoided.Store(&avoided)
}

// unexpired returns a copy of the avoided instances without those whose time is over.
func (s *instanceList) unexpired() map[string]time.Time {
	kept, now := map[string]time.Time{}, s.stream.client.now()
	for id, until := range *s.avoided.Load() {
		if now.Before(until) {
			kept[id] = until
		}
	}
	return kept
}

func (s *instanceList) stillAvoided() map[string]time.Time {
	avoided := s.avoided.Load()
	if len(*avoided) == 0 {
		return nil
	}
	kept := s.unexpired()
	if len(kept) < len(*avoided) {
		s.avoided.CompareAndSwap(avoided, &kept)
	}
	return kept
}
