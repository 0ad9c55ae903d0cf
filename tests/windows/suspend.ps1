# Suspends or resumes the agent that has this process ID, and its watchdog, which only native mode has.
param([ValidateSet('NtSuspendProcess', 'NtResumeProcess')][string]$Call, [int]$Id, [switch]$NoWatchdog)
$ErrorActionPreference = 'Stop'
Add-Type -Namespace Test -Name Nt -MemberDefinition "[DllImport(`"ntdll.dll`")] public static extern int $Call(IntPtr process);"
$found = @(Get-CimInstance Win32_Process -Filter "Name = 'ha-agent.exe' AND (ProcessId = $Id OR ParentProcessId = $Id)")
$expected = if ($NoWatchdog) { 1 } else { 2 }
if ($found.Count -ne $expected) { throw "found $($found.Count) processes of the agent, not $expected" }
$found | ForEach-Object { if ([Test.Nt]::$Call((Get-Process -Id $_.ProcessId).Handle)) { throw "$Call failed" } }
