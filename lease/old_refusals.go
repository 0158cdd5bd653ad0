package lease

// oldRefusalsFillLanes: the outcomes of refused operations can take the whole budget of lanes.
const oldRefusalsFillLanes oldRule = 6
