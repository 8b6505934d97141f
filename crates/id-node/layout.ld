/* Groups the functions that a node may never run, so that they don't become resident.
 *
 * Linux maps code in blocks of 64 KiB or more, and an idle node runs less than a third of its code.
 * In the compiler's order, that third touches nearly every block. Each line is one group, and the
 * first match counts. The patterns match mangled names; one that is out of date only costs memory.
 */
SECTIONS {
  .text.grouped : {
    /* Destructors name their types, and identical ones are merged, so they would match any group. */
    *(SORT_BY_NAME(.text.*drop_in_place*))
    /* Diagnostics. */
    *(.text.*fmt..Debug*)
    *(.text.*gimli* .text.*addr2line* .text.*backtrace_rs* .text.*rustc_demangle*)
    /* Help, the configuration file and log filters. */
    *(.text.*clap_complete* .text.*clap_mangen* .text.*help_template*)
    *(.text.*toml*)
    *(.text.*regex_automata* .text.*regex_syntax*)
    /* Features that may be off or unused. */
    *(.text.*iroh_blobs* .text.*redb* .text.*bao_tree* .text.*blob_provider* .text.*open_store*)
    *(.text._ZN2h2* .text.*$h2..*)
    *(.text.*hyper* .text.*reqwest* .text._ZN4http*)
    *(.text.*iroh_relay* .text.*reportgen*)
    *(.text.*portmapper* .text.*igd_next* .text._ZN3xml*)
    *(.text.*n0_dns_resolver* .text.*simple_dns*)
    *(.text.*mainline* .text.*topic_tracker* .text.*bootstrap3dht*)
    /* Library code with many variants, of which few run. */
    *(.text.*slice4sort*quicksort* .text.*slice4sort6stable* .text.*BalancingContext*)
    *(.text.*netlink_packet_route..tc..* .text.*netlink_packet_route2tc* .text.*link_info*)
  }
  /* Sorting keeps the functions of a module together. */
  .text.sorted : { *(SORT_BY_NAME(.text.*)) }
} INSERT AFTER .text;
