/* The parts of sc.exe that Wine 8 lacks, and a process that keeps a Wine session open. */
#include <stdio.h>
#include <string.h>
#include <windows.h>

/* Waits up to 40 s until the service has no process. */
static BOOL await_exit(SC_HANDLE service) {
    SERVICE_STATUS_PROCESS status;
    DWORD len;
    if (!QueryServiceStatusEx(service, SC_STATUS_PROCESS_INFO, (BYTE *)&status, sizeof status, &len))
        return FALSE;
    HANDLE process = OpenProcess(SYNCHRONIZE, FALSE, status.dwProcessId);
    return !process || WaitForSingleObject(process, 40000) == WAIT_OBJECT_0;
}

int main(int argc, char **argv) {
    if (argc != 2) return 2;
    if (strcmp(argv[1], "session") == 0) {
        puts("session: open");
        fflush(stdout);
        getchar();
        return 0;
    }
    SC_HANDLE manager = OpenSCManagerA(NULL, NULL, SC_MANAGER_CONNECT);
    SC_HANDLE service = OpenServiceA(manager, "id-node", SERVICE_ALL_ACCESS);
    if (strcmp(argv[1], "await-exit") == 0 && !await_exit(service)) return 1;
    SERVICE_STATUS status;
    BOOL ok = service && (strcmp(argv[1], "paramchange") == 0
        ? ControlService(service, SERVICE_CONTROL_PARAMCHANGE, &status)
        : QueryServiceStatus(service, &status));
    SERVICE_PRESHUTDOWN_INFO info = {0};
    DWORD len;
    if (ok && strcmp(argv[1], "accepted") == 0) {
        QueryServiceConfig2W(service, SERVICE_CONFIG_PRESHUTDOWN_INFO, (BYTE *)&info, sizeof info,
                             &len);
        printf("controls %#lx, preshutdown timeout %lu ms", status.dwControlsAccepted,
               info.dwPreshutdownTimeout);
    } else if (ok) {
        printf("state %lu, exit %lu/%lu", status.dwCurrentState, status.dwWin32ExitCode,
               status.dwServiceSpecificExitCode);
    } else {
        printf("error %lu", GetLastError());
    }
    return 0;
}
