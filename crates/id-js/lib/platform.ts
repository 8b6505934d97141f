/** Returns the file name of the addon for this operating system and processor. */
export function addonName(): string {
  return `id-discovery.${process.platform}-${process.arch}.node`;
}
