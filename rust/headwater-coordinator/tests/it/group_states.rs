//! The transitions between the states of a group.

use headwater_coordinator::groups::GroupState;

#[test]
fn dead_is_final_and_reachable_from_every_state() {
    for state in GroupState::ALL {
        assert!(state.may_become(GroupState::Dead));
        assert!(state == GroupState::Dead || !GroupState::Dead.may_become(state));
    }
    assert!(!GroupState::PreparingRebalance.can_rebalance());
    assert!(!GroupState::Empty.may_become(GroupState::Stable));
}
