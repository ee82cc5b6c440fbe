//! Generated from the release by `surface.py`. An error here is one in users' programs.

const _: fn() = || { use plimsoll::Plimsoll as T; let _ = (T::asked_nodes, T::begin_scrub, T::budget, T::builder, T::change, T::change_members, T::check_indexes, T::clear_table, T::cluster, T::code, T::deploy_plan, T::drop_table, T::dry_run_encoded, T::follow, T::group_loads, T::has_replicas, T::impatient, T::latest_version, T::layout, T::limited_to, T::live_encoded, T::members, T::new_id, T::next_id, T::node, T::note_backup, T::query_encoded, T::read, T::registry, T::remote, T::renew, T::replicas, T::report_of, T::resolve, T::resume_groups, T::scan, T::shutdown, T::snapshot, T::standings, T::status, T::stop_replica, T::stopped, T::submit_encoded, T::table_ready, T::tls, T::trace, T::watch); };
const _: fn() = || { use plimsoll::groups::Rule as T; let _ = (T::hashed, T::hashed_by_name, T::in_group, T::shared); };
const _: fn() = || { use plimsoll::runtime::ClusterBuilder as T; let _ = (T::groups, T::place_tables, T::replicas); };
const _: fn() = || { use plimsoll::runtime::HealingStatus as T; let _ = (T::remarks); };
const _: fn() = || { use plimsoll::table::Cursor as T; let _ = (T::ending); };
const _: fn() = || { use plimsoll::thunk::Registry as T; let _ = (T::arguments_from, T::bare_arguments, T::body_hash, T::contains, T::evaluate, T::evaluate_twice, T::finds_keys, T::footprint, T::ids, T::new, T::output_from, T::output_into, T::queries, T::tables, T::try_out, T::with_builtins, T::without_wrapper); };
const _: fn() = || { use plimsoll_sim::Kit as T; let _ = (T::check, T::clients, T::deploying, T::faults, T::groups, T::name, T::new, T::nodes, T::run, T::sometimes, T::spares, T::staging, T::swarm, T::swarm_faults); };
